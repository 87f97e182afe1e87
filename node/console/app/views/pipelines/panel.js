// The panel of a stage, with a tab for each of its records, its log, its state or queue, its usage and its plugin.
import { ago, bytes, duration, number, sentence } from '../../lib/format.js';
import { href, navigate, setQuery, withQuery } from '../../lib/router.js';
import { Button, Empty, Icon, Notice, Prose, Segmented, Tabs } from '../../ui.js';
import { html, useEffect, useRef } from '../../vendor/preact.js';
import { StageActions } from '../editor/actions.js';
import { StageDeploy } from '../editor/deploy.js';
import { Flow } from './flow.js';
import { StateBadge } from './health.js';
import { Logs } from './logs.js';
import { ICONS } from './nodes.js';
import { Queue } from './queue.js';
import { State } from './state.js';
import { Usage } from './usage.js';

const VIEWS = { records: Flow, log: Logs, queue: Queue, state: State, usage: Usage, deploy: StageDeploy };
const LABELS = {
  records: 'Records',
  log: 'Log',
  queue: 'Queue',
  state: 'State',
  usage: 'CPU and memory',
  deploy: 'Deploy',
};

/** Describes the status that a plugin has set. @param {Api<'PluginReport'>} report */
function reportText({ text, figures }) {
  /** @param {Api<'PluginFigure'>} figure */
  const shown = ({ value, unit }) =>
    unit === 'bytes' ? bytes(value) : unit === 'seconds' ? duration(value * 1000) : number(value);
  return [text, ...figures.map((figure) => `${figure.name} ${shown(figure)}`)].filter(Boolean).join(', ');
}

/** Returns the reason of the last restart, unless the stage still waits for that reason. @param {Api<'Stage'>} stage */
const retryText = ({ last_retry: retry, reason }) =>
  retry && retry.reason !== reason ? `last restarted ${ago(retry.at_ms)}: ${retry.reason}` : [];

/** @param {{pipeline: string, name: string, part: import('./parts.js').Part, tab?: string, onChanged: () => void}} props */
export function StagePanel({ pipeline, name, part, tab, onChanged }) {
  const stage = part.stages.find((stage) => stage.stage === name);
  const heading = useRef(/** @type {HTMLElement | null} */ (null));
  useEffect(() => heading.current?.scrollIntoView({ block: 'nearest' }), []);
  const ids = /** @type {(keyof typeof VIEWS)[]} */ (Object.keys(VIEWS));
  // The only state of a sink is its queue.
  const hasQueue = stage?.runner === 'sink' && Boolean(stage.state_partitions?.length);
  const hidden = [hasQueue ? 'state' : 'queue', !stage?.plugins.length && 'deploy'];
  const shown = ids.filter((id) => !hidden.includes(id));
  const current = shown.find((id) => id === tab) ?? 'records';
  const steps =
    part.stages.length > 1 &&
    html`<${Segmented}
      label="Step"
      value=${name}
      options=${part.stages.map(({ stage }, at) => [stage, at === 0 ? 'Repartition' : 'Process'])}
      onChange=${(/** @type {string} */ step) => navigate(withQuery(href('pipelines', pipeline, 'stages', step), { tab }))}
    />`;
  const notes = stage && [...stage.warnings, stage.last_rollback, stage.last_failure].flatMap((note) => note ?? []);
  const reports = stage && [(stage.reports ?? []).map(reportText), retryText(stage)].flat();
  return html`<section class="card panel kind-${part.kind}" aria-label=${sentence(`${part.kind} ${name}`)}>
    <header class="card-header" ref=${heading}>
      <div class="row">
        <span class="panel-icon"><${Icon} name=${ICONS[part.kind]} /></span>
        <h2>${name}</h2>
        ${stage && html`<${StateBadge} state=${stage.state} />`}
      </div>
      <div class="row">
        ${steps}${stage && html`<${StageActions} stage=${stage} onChanged=${onChanged} />`}
        <${Button} small kind="ghost" icon="close" label="Close the stage" href=${href('pipelines', pipeline)} />
      </div>
    </header>
    ${reports?.map((report) => html`<${Notice} tone="neutral">${sentence(report)}<//>`)}
    ${notes?.map((note) => html`<${Notice} tone="warning"><${Prose} text=${sentence(note)} /><//>`)}
    ${
      stage
        ? html`<${Tabs}
            label="Details of the stage"
            tabs=${shown.map((id) => ({ id, label: LABELS[id] }))}
            current=${current}
            onChange=${(/** @type {string} */ id) => setQuery({ tab: id === 'records' ? null : id })}
          />
          <div class="panel-body panel-${current}"><${VIEWS[current]} stage=${stage} onChanged=${onChanged} /></div>`
        : html`<${Empty} icon="clock" title="No broker reports this ${part.kind}">
          It has not started yet, or <code>millstream run</code> runs it on its standard input or output.
        <//>`
    }
  </section>`;
}
