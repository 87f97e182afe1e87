// The view of a pipeline's present or last build, and of its checkpoints.
import { get, post } from '../../lib/api.js';
import { count, NONE, number, sentence } from '../../lib/format.js';
import { useGet, usePoll } from '../../lib/load.js';
import { href } from '../../lib/router.js';
import { useSession } from '../../lib/session.js';
import { Async, Badge, Button, Card, Dialog, Empty, Meter, Notice, PipelinePage, Prose, Table } from '../../ui.js';
import { html, useState } from '../../vendor/preact.js';
import { BuildFacts, isRunning } from './build.js';
import { report } from './change.js';
import { Checkpoints } from './checkpoints.js';
import { Problems } from './problems.js';
import { RebuildDialog } from './rebuild.js';

const BUILD_MS = 1500;

/** @type {Record<Api<'BuildPhase'>, [label: string, tone: Tone, meaning: string]>} */
const PHASES = {
  planned: ['Planned', 'neutral', 'Nothing has started.'],
  restoring: ['Restoring', 'accent', 'It prepares its topics. The old version keeps running.'],
  building: ['Building', 'accent', 'It reads its input. The old version keeps running.'],
  held: ['Held', 'warning', 'It has caught up, and waits to be promoted. The old version keeps running.'],
  switching: ['Switching', 'accent', "It writes the rows that differ, and can't be aborted any more."],
  done: ['Done', 'ok', 'It has switched, and written the rows that differed.'],
  aborted: ['Aborted', 'neutral', 'It has ended without a switch.'],
  failed: ['Failed', 'danger', 'It has ended without a switch.'],
};

/** @param {ViewProps} props */
export default function Builds({ params: { pipeline } }) {
  const mayChange = useSession().may.alter_pipelines;
  const checkpoints = usePoll('/v1/pipelines/{pipeline}/checkpoints', { pipeline });
  const path = mayChange ? '/v1/pipelines/{pipeline}/build' : null;
  /** @type {import('../../lib/load.js').Loaded<Api<'Build'>>} */
  const build = usePoll(path, { pipeline }, { every: BUILD_MS });
  const [isOpen, setOpen] = useState(false);
  const onChanged = () => [build, checkpoints].forEach(({ refresh }) => refresh());
  const hasNone = build.error?.status === 404;
  const mayStart = checkpoints.data && (build.data ? !isRunning(build.data) : hasNone);
  const actions = mayStart && html`<${Button} kind="primary" icon="refresh" onClick=${() => setOpen(true)}>Rebuild<//>`;
  const show = (/** @type {Api<'Build'>} */ build) => html`<${Build} key=${build.id} ...${{ build, onChanged }} />`;
  const none = html`<${Card}><${Empty} icon="refresh" title="No build yet">
    A build computes the results again, beside the running version.
  <//><//>`;
  const content = (/** @type {Api<'Checkpoint'>[]} */ rows) =>
    html`${!mayChange ? html`<p class="muted">To see and start builds, you need ALTER on the pipeline.</p>` : hasNone ? none : html`<${Async} of=${build}>${show}<//>`}
      <${Checkpoints} ...${{ pipeline, rows, onChanged }} />`;
  return html`<${PipelinePage} name=${pipeline} tab="builds" actions=${actions}>
    <${Async} of=${checkpoints}>${content}<//>
    ${isOpen && html`<${Rebuild} ...${{ pipeline, onChanged }} onClose=${() => setOpen(false)} />`}
  <//>`;
}

/** @param {{pipeline: string, onChanged: () => void, onClose: () => void}} props */
function Rebuild(props) {
  const { pipeline } = props;
  const nodes = useGet('/v1/pipelines/{pipeline}/graph', { pipeline }).data?.nodes;
  const stages = nodes?.filter(({ kind }) => kind === 'stage').map(({ name }) => name);
  /** @type {import('./rebuild.js').Props['send']} */
  const send = async (options, stage) => ({
    build: await post('/v1/pipelines/{pipeline}/rebuild', { pipeline }, { stage, options }),
  });
  return html`<${RebuildDialog} title="Rebuild ${pipeline}" done="Rebuilt ${pipeline}" ...${{ stages, send, ...props }} />`;
}

/** @param {{build: Api<'Build'>, onChanged: () => void}} props */
function Build({ build, onChanged }) {
  const { pipeline, phase, remark, tables, offsets_left: left } = build;
  const [open, setOpen] = useState('');
  const [label, tone, hint] = PHASES[phase];
  /** These routes name no build. @param {'promote' | 'abort'} verb @param {string} done */
  async function decide(verb, done) {
    if ((await get('/v1/pipelines/{pipeline}/build', { pipeline })).id !== build.id) {
      throw new Error('nothing was changed, because another build has replaced this one');
    }
    report(done, [], await post(`/v1/pipelines/{pipeline}/build/${verb}`, { pipeline }).finally(onChanged));
  }
  const actions = html`<${Badge} dot tone=${tone}>${label}<//>
    ${isRunning(build) && phase !== 'switching' && html`<${Button} small icon="stop" onClick=${() => setOpen('abort')}>Abort<//>`}
    ${phase === 'held' && html`<${Button} small kind="primary" icon="check" onClick=${() => setOpen('promote')}>Promote<//>`}`;
  const total = Object.values(build.inputs).reduce((sum, offsets) => sum + Number(offsets), 0);
  const onClose = () => setOpen('');
  return html`<${Card} title=${isRunning(build) ? 'Build' : 'Last build'} ...${{ hint, actions }}>
      <div class="stack">
        ${phase === 'building' && html`<div class="stack tight"><${Meter} label="Progress" value=${1 - left / (total || 1)} /><p class="muted small">${count(left, 'offset')} left</p></div>`}
        ${remark && html`<${Notice} tone=${phase === 'failed' ? 'danger' : 'neutral'}><${Prose} text=${sentence(remark)} /><//>`}
        <${BuildFacts} build=${build} />
        <${Problems} problems=${build.warnings} />
      </div>
    <//>
    ${(isRunning(build) || phase === 'done') && tables.map((table) => html`<${Difference} key=${table.topic} table=${table} />`)}
    ${
      open === 'promote' &&
      html`<${Dialog} title="Promote the build of ${pipeline}?" action="Promote" onSubmit=${() => decide('promote', `Rebuilt ${pipeline}`)} onClose=${onClose}>
      <p>It writes the rows that differ, and replaces the running version. Its stages pause meanwhile.</p>
    <//>`
    }
    ${
      open === 'abort' &&
      html`<${Dialog} danger title="Abort the build of ${pipeline}?" action="Abort" onSubmit=${() => decide('abort', `Aborted the build of ${pipeline}`)} onClose=${onClose}>
      <p>All that it has computed is deleted. The running version and its results stay.</p>
    <//>`
    }`;
}

/** @type {import('../../ui/table.js').Column<Api<'RowDifference'>>[]} */
const ROW_COLUMNS = [
  { label: 'Key', class: 'mono', cell: (row) => row.key },
  { label: 'Now', class: 'mono full build-value', cell: (row) => row.old ?? NONE },
  { label: 'After the switch', class: 'mono full build-value', cell: (row) => row.new ?? NONE },
];

/** @param {{table: Api<'TableDifference'>}} props */
function Difference({ table: { topic, added, changed, deleted, still_changing: unsettled, examples } }) {
  const counts = Object.entries({ added, changed, deleted, ...(unsettled > 0 && { 'still changing': unsettled }) });
  const isSample = examples.length > 0 && examples.length < added + changed + deleted;
  const hint = `${counts.map(([name, rows]) => `${number(rows)} ${name}`).join(', ')}${isSample ? `. These are ${examples.length} of them` : ''}`;
  return html`<${Card} flush title=${html`Rows of <a href=${href('topics', topic)}>${topic}</a>`} hint=${hint}>
    ${examples.length > 0 && html`<${Table} label="Rows of ${topic}" columns=${ROW_COLUMNS} rows=${examples} />`}
  <//>`;
}
