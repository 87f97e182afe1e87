// The buttons that pause, resume, flush, reset and delete a pipeline or a stage.
import { del, get } from '../../lib/api.js';
import { useAction } from '../../lib/load.js';
import { href, navigate } from '../../lib/router.js';
import { useSession } from '../../lib/session.js';
import { Button, Confirm, toast } from '../../ui.js';
import { html, useState } from '../../vendor/preact.js';
import { change } from './change.js';
import { downloadText } from './draft.js';
import { ResetDialog } from './reset.js';
import { hasState, isPaused, nameOf, namesOf, send } from './target.js';

/** @typedef {import('./target.js').Target} Target */

/** Ingests and views can't be paused. @param {Api<'Stage'>} stage */
const isStream = (stage) => stage.position === 'stream';

/** @param {{pipeline: string, stages: Api<'Stage'>[], onChanged?: () => void}} props */
export function PipelineActions({ pipeline, stages, onChanged }) {
  const [isDeleting, setDeleting] = useState(false);
  const { may, worker } = useSession();
  if (!may.alter_pipelines) return null;
  return html`<${Actions} target=${{ pipeline, stages: stages.filter(isStream), onChanged }} />
    ${!worker && html`<${Button} icon="trash" label="Delete the pipeline" onClick=${() => setDeleting(true)} />`}
    ${isDeleting && html`<${DeleteDialog} ...${{ pipeline, stages }} onClose=${() => setDeleting(false)} />`}`;
}

/** @param {{stage: Api<'Stage'>, onChanged?: () => void}} props */
export function StageActions({ stage, onChanged }) {
  const target = { pipeline: stage.pipeline, stage: stage.stage, stages: [stage].filter(isStream), onChanged };
  return html`<${Actions} key=${stage.stage} small target=${target} />`;
}

/** @param {{target: Target, small?: boolean}} props */
function Actions({ target, small }) {
  const [Open, setOpen] = useState(/** @type {unknown} */ (null));
  const { stages } = target;
  if (!useSession().may.alter_pipelines || stages.length === 0) return null;
  return html`${!stages.every(isPaused) && html`<${PauseButton} verb="pause" ...${{ target, small }} />`}
    ${stages.some(isPaused) && html`<${PauseButton} verb="resume" ...${{ target, small }} />`}
    ${
      stages.some(hasState) &&
      html`<${Button} small=${small} icon="arrow" onClick=${() => setOpen(() => FlushDialog)}>Flush<//>`
    }
    <${Button} small=${small} icon="undo" onClick=${() => setOpen(() => ResetDialog)}>Reset<//>
    ${Open && html`<${Open} target=${target} onClose=${() => setOpen(null)} />`}`;
}

/** @param {{verb: 'pause' | 'resume', target: Target, small?: boolean}} props */
function PauseButton({ verb, target, small }) {
  const [label, icon] = verb === 'pause' ? ['Pause', 'pause'] : ['Resume', 'play'];
  const { run, busy } = useAction(() =>
    change(`${label}d ${nameOf(target)}`, send(target, verb), target.onChanged).catch(toast),
  );
  return html`<${Button} ...${{ small, icon, busy }} onClick=${() => run()}>${label}<//>`;
}

/** @param {{target: Target, onClose: () => void}} props */
function FlushDialog({ target, onClose }) {
  const flush = () => change(`Flushed ${nameOf(target)}`, send(target, 'flush'), target.onChanged);
  return html`<${Confirm} title="Flush ${nameOf(target)}?" action="Flush" onConfirm=${flush} onClose=${onClose}>
    <p>This closes all open windows of <b>${namesOf(target.stages.filter(hasState))}</b>, and writes their results now.</p>
    <p>Records that arrive for these windows afterwards are late, and are missing from the results.</p>
    <p class="muted">The flush first waits until the input is processed, for 8 minutes at most.</p>
  <//>`;
}

/** @param {{pipeline: string, stages: Api<'Stage'>[], onClose: () => void}} props */
function DeleteDialog({ pipeline, stages, onClose }) {
  const leave = () => navigate(href('pipelines'));
  const remove = () => change(`Deleted ${pipeline}`, del('/v1/pipelines/{pipeline}', { pipeline }), leave);
  const save = () =>
    get('/v1/pipelines/{pipeline}/file', { pipeline }).then(({ text }) => downloadText(pipeline, text), toast);
  const named = (/** @type {string} */ position) => namesOf(stages.filter((stage) => stage.position === position));
  return html`<${Confirm} title="Delete pipeline ${pipeline}?" action="Delete" typed=${pipeline} onConfirm=${remove} onClose=${onClose}>
    <p>All of its parts stop. Its text and the history of its plugins' versions are lost.</p>
    ${stages.some(hasState) && html`<p>Open windows of <b>${namesOf(stages.filter(hasState))}</b> write no results. Flush them first if you need these.</p>`}
    ${named('ingest') && html`<p>Producers' records no longer pass the ingest <b>${named('ingest')}</b>.</p>`}
    ${named('view') && html`<p>Consumers can no longer read the view <b>${named('view')}</b>.</p>`}
    <p class="muted">Topics, offsets and state stay. If you apply the same text again, the pipeline continues.</p>
    <${Button} small icon="download" onClick=${save}>Download its text<//>
  <//>`;
}
