// The page of a pipeline: its live graph, and below it the list of its stages or the panel of one.
import { compact, number, percent, rate, sentence } from '../../lib/format.js';
import { usePoll } from '../../lib/load.js';
import { href } from '../../lib/router.js';
import { Async, Button, Card, Empty, Notice, PipelinePage, Prose, SearchBox, Table } from '../../ui.js';
import { html, useMemo, useState } from '../../vendor/preact.js';
import { PipelineActions } from '../editor/actions.js';
import { DeployDialog } from '../editor/deploy-dialog.js';
import { Canvas } from './canvas.js';
import { RemoveDemo } from './demo.js';
import { holdupsOf, kindOf, PipelineBadge, StateBadge } from './health.js';
import { useLiveStatus } from './meter.js';
import { StagePanel } from './panel.js';
import { partsOf } from './parts.js';

/** @typedef {import('./meter.js').LiveStage} LiveStage */

const STATUS_MS = 2000;
const GRAPH_MS = 5000;
const PAGE_SIZE = 20;
const BY_NAME = new Intl.Collator('en', { numeric: true });

/** @param {ViewProps} props */
export default function PipelineGraph({ params: { pipeline, stage }, query }) {
  const graph = usePoll('/v1/pipelines/{pipeline}/graph', { pipeline }, { every: GRAPH_MS });
  const status = useLiveStatus(STATUS_MS);
  const stages = useMemo(() => status.data?.stages.filter((of) => of.pipeline === pipeline), [status.data]);
  const actions =
    graph.data &&
    stages &&
    html`${graph.data.is_demo && html`<${RemoveDemo} pipeline=${pipeline} />`}
      <${PipelineActions} pipeline=${pipeline} stages=${stages} onChanged=${status.refresh} />`;
  const both = { ...graph, data: status.data && graph.data, error: graph.error ?? status.error };
  const isBroken = status.data?.not_running.some((of) => of.pipeline === pipeline);
  const badges = graph.data && stages && html`<${PipelineBadge} stages=${stages} isBroken=${isBroken} />`;
  return html`<${PipelinePage} name=${pipeline} tab="graph" badges=${badges} actions=${actions}>
    <${Async} of=${both}>
      ${(/** @type {Api<'Graph'>} */ graph) =>
        html`<${Live} status=${status.data} onChanged=${status.refresh} tab=${query.tab} ...${{ graph, stages, stage }} />`}
    <//>
  <//>`;
}

/**
 * @param {{graph: Api<'Graph'>, status: import('./meter.js').LiveStatus, stages: LiveStage[], stage?: string,
 *   tab?: string, onChanged: () => void}} props
 */
function Live({ graph, status, stages, stage, tab, onChanged }) {
  const parts = useMemo(() => partsOf(graph, stages), [graph, stages]);
  const [dropped, setDropped] = useState(/** @type {{name: string, files: File[]} | null} */ (null));
  const target = stages.find((of) => of.stage === dropped?.name);
  const part = parts.find(
    (of) => of.kind !== 'topic' && (of.name === stage || of.stages.some((of) => of.stage === stage)),
  );
  const onFiles = (/** @type {{name: string}} */ { name }, /** @type {File[]} */ files) => setDropped({ name, files });
  const unknown = html`<${Card}><${Empty} title="There is no such stage">${graph.pipeline} has no stage ${stage}.<//><//>`;
  return html`<${Canvas} selected=${part?.id} ...${{ graph, parts, onFiles }} />
    <${Troubles} pipeline=${graph.pipeline} status=${status} stages=${stages} selected=${stage} />
    ${stage === undefined && html`<${StageList} pipeline=${graph.pipeline} stages=${stages} />`}
    ${
      stage !== undefined &&
      (part
        ? html`<${StagePanel} key=${stage} pipeline=${graph.pipeline} name=${stage} ...${{ part, tab, onChanged }} />`
        : unknown)
    }
    ${
      target &&
      html`<${DeployDialog} stage=${target} files=${dropped?.files} onClose=${() => setDropped(null)} onChanged=${onChanged} />`
    }`;
}

/**
 * Says why a pipeline does not run, or which stage holds it up. It lies below the graph, which so stays in its place.
 * @param {{pipeline: string, status: import('./meter.js').LiveStatus, stages: LiveStage[], selected?: string}} props
 */
function Troubles({ pipeline, status, stages, selected }) {
  const broken = status.not_running.find((of) => of.pipeline === pipeline);
  const [worst] = holdupsOf(stages);
  const name = worst?.stage.stage;
  const show =
    name !== selected &&
    html`<${Button} small href=${worst && href('pipelines', pipeline, 'stages', name)}>Show the stage<//>`;
  const silent = status.silent_brokers;
  return html`${
    broken &&
    html`<${Notice} tone="danger" title="The pipeline does not run on broker ${broken.broker}">
      ${broken.problems.map(({ message, remedy }) => html`<p><${Prose} text=${sentence([message, remedy].filter(Boolean).join(': '))} /></p>`)}
    <//>`
  }
    ${
      silent.length > 0 &&
      html`<${Notice} tone="warning" title="No answer from broker ${silent.join(', ')}">Its part of the figures is missing.<//>`
    }
    ${
      worst &&
      html`<${Notice} tone=${worst.tone} title=${sentence(`${kindOf(worst.stage)} ${name} ${worst.verb}`)} actions=${show}>
      <${Prose} text="${worst.why} ${worst.remedy ?? ''}" />
    <//>`
    }`;
}

/** @param {{pipeline: string, stages: LiveStage[]}} props */
function StageList({ pipeline, stages }) {
  const [search, setSearch] = useState('');
  /** @type {import('../../ui/table.js').Column<LiveStage>[]} */
  const columns = [
    { label: 'Name', sort: (stage) => stage.stage, cell: (stage) => stage.stage },
    { label: 'Kind', optional: true, sort: kindOf, cell: (stage) => html`<span class="muted">${kindOf(stage)}</span>` },
    { label: 'State', sort: (stage) => stage.state, cell: (stage) => html`<${StateBadge} state=${stage.state} />` },
    {
      label: 'In',
      numeric: true,
      sort: (stage) => (stage.runner === 'source' ? null : stage.rates.input),
      cell: (stage) => stage.runner !== 'source' && rate(stage.rates.input),
    },
    { label: 'Out', numeric: true, sort: (stage) => stage.rates.output, cell: (stage) => rate(stage.rates.output) },
    {
      label: 'Lag',
      numeric: true,
      sort: (stage) => (stage.group ? stage.lag : null),
      cell: (stage) => stage.group && number(stage.lag),
    },
    {
      label: 'Rejected',
      numeric: true,
      sort: (stage) => stage.records_rejected,
      cell: (stage) => compact(stage.records_rejected),
    },
    {
      label: 'CPU',
      numeric: true,
      optional: true,
      sort: (stage) => stage.rates.cpu,
      cell: (stage) => percent(stage.rates.cpu),
    },
  ];
  const rows = stages.filter((stage) => stage.stage.toLowerCase().includes(search.toLowerCase()));
  rows.sort((a, b) => BY_NAME.compare(a.stage, b.stage));
  const box = stages.length > 8 && html`<${SearchBox} label="Find a stage" value=${search} onChange=${setSearch} />`;
  return html`<${Card} flush title="Stages" actions=${box}>
    <${Table}
      label="Stages"
      rowKey=${(/** @type {LiveStage} */ stage) => stage.stage}
      href=${(/** @type {LiveStage} */ stage) => href('pipelines', pipeline, 'stages', stage.stage)}
      empty=${html`<${Empty} title=${search ? 'No stage has this name' : 'No stage runs'} />`}
      ...${{ columns, rows, pageSize: PAGE_SIZE }}
    />
  <//>`;
}
