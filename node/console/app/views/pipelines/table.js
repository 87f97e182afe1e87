// The table of pipelines, each with the sums of its stages.
import { compact, number, percent, rate } from '../../lib/format.js';
import { href } from '../../lib/router.js';
import { Empty, Table } from '../../ui.js';
import { html } from '../../vendor/preact.js';
import { PipelineBadge } from './health.js';
import { sum } from './meter.js';

/** @typedef {import('./meter.js').LiveStage} LiveStage */
/** @typedef {{name: string, stages: LiveStage[], isBroken: boolean}} Row */

/** @param {(number | null)[]} rates */
const total = (rates) => (rates.every((rate) => rate === null) ? null : sum(rates.map((rate) => rate ?? 0)));

/** Returns the rate at which records enter: from sources and ingests, and from topics that others write. @param {LiveStage[]} stages */
function inflow(stages) {
  const written = new Set(
    stages.flatMap((stage) => (stage.position === 'view' ? [] : [...stage.to, stage.dead_letter])),
  );
  const isEntry = (/** @type {LiveStage} */ stage) =>
    stage.position === 'ingest' || !stage.from.some((topic) => written.has(topic));
  /** Stages that read the same topics get the same records. @type {Map<string, number | null>} */
  const entries = new Map();
  for (const stage of stages.filter(isEntry)) {
    const [key, rate] =
      stage.runner === 'source' ? [` ${stage.stage}`, stage.rates.output] : [stage.from.join(), stage.rates.input];
    entries.set(key, rate === null ? (entries.get(key) ?? null) : Math.max(rate, entries.get(key) ?? 0));
  }
  return total([...entries.values()]);
}

/** @param {string} label @param {(row: Row) => number | null} valueOf @param {(value: number | null) => string} format */
function figure(label, valueOf, format, { optional = false } = {}) {
  return { label, numeric: true, optional, sort: valueOf, cell: (/** @type {Row} */ row) => format(valueOf(row)) };
}

/** @type {import('../../ui/table.js').Column<Row>[]} */
const COLUMNS = [
  { label: 'Pipeline', sort: (row) => row.name, cell: (row) => row.name },
  { label: 'State', cell: (row) => html`<${PipelineBadge} stages=${row.stages} isBroken=${row.isBroken} />` },
  figure('Stages', (row) => row.stages.length, number, { optional: true }),
  figure('Records in', (row) => inflow(row.stages), rate),
  figure('Lag', (row) => sum(row.stages.map((stage) => stage.lag)), number),
  figure('Rejected', (row) => sum(row.stages.map((stage) => stage.records_rejected)), compact, { optional: true }),
  figure('CPU', (row) => total(row.stages.map((stage) => stage.rates.cpu)), percent, { optional: true }),
];

/** @param {{status: import('./meter.js').LiveStatus, search?: string, pageSize: number}} props */
export function PipelineTable({ status, search = '', pageSize }) {
  const rows = status.pipelines
    .filter((name) => name.toLowerCase().includes(search.toLowerCase()))
    .map((name) => ({
      name,
      stages: status.stages.filter((stage) => stage.pipeline === name),
      isBroken: status.not_running.some((of) => of.pipeline === name),
    }));
  return html`<${Table}
    label="Pipelines"
    columns=${COLUMNS}
    rowKey=${(/** @type {Row} */ row) => row.name}
    href=${(/** @type {Row} */ row) => href('pipelines', row.name)}
    empty=${html`<${Empty} title="No pipeline has this name" />`}
    ...${{ rows, pageSize }}
  />`;
}
