// The CPU time and the memory of a stage's plugins, and its lag over the last hour.
import { bytes, compact, dateTime, duration, number, percent, withUnit } from '../../lib/format.js';
import { usePoll } from '../../lib/load.js';
import { href } from '../../lib/router.js';
import { Facts, Stat, Stats, Table } from '../../ui.js';
import { HISTORY_MS, HistoryChart } from '../../ui/history-chart.js';
import { html } from '../../vendor/preact.js';
import { sum } from './meter.js';

/** @type {import('../../ui/table.js').Column<Api<'Plugin'>>[]} */
const COLUMNS = [
  {
    label: 'Plugin',
    sort: (of) => of.name,
    cell: ({ name, number }) => html`${name} <span class="muted">${number && `v${number}`}</span>`,
  },
  {
    label: 'CPU time',
    numeric: true,
    sort: (of) => of.usage.cpu_us,
    cell: ({ usage }) => duration(usage.cpu_us / 1000),
  },
  {
    label: 'Memory',
    numeric: true,
    sort: (of) => of.usage.memory_bytes,
    cell: ({ usage }) => bytes(usage.memory_bytes),
  },
  {
    label: 'Instances',
    numeric: true,
    optional: true,
    sort: (of) => of.usage.instances,
    cell: ({ usage }) => number(usage.instances),
  },
  { label: 'Calls', numeric: true, sort: (of) => of.usage.calls, cell: ({ usage }) => compact(usage.calls) },
  {
    label: 'Failed calls',
    numeric: true,
    sort: (of) => of.usage.failed_calls,
    cell: ({ usage }) => compact(usage.failed_calls),
  },
  {
    label: 'Median call',
    numeric: true,
    sort: (of) => of.usage.call_us_p50,
    cell: ({ usage }) => duration(usage.calls ? usage.call_us_p50 / 1000 : null),
  },
  {
    label: '99th percentile',
    numeric: true,
    sort: (of) => of.usage.call_us_p99,
    cell: ({ usage }) => duration(usage.calls ? usage.call_us_p99 / 1000 : null),
  },
];

/** @param {{stage: import('./meter.js').LiveStage}} props */
export function Usage({ stage }) {
  const selection = { pipeline: stage.pipeline, stage: stage.stage, partial: true };
  const history = usePoll(stage.group ? '/v1/history' : null, selection, { every: HISTORY_MS }).data;
  const total = (/** @type {keyof Api<'Usage'>} */ name) => sum(stage.plugins.map(({ usage }) => usage[name]));
  const facts = [
    [
      'Records',
      Object.entries({ in: stage.records_in, out: stage.records_out, rejected: stage.records_rejected })
        .map(([unit, records]) => withUnit(number(records), unit))
        .join(', '),
    ],
    stage.event_time_ms !== null && ['Event time', dateTime(stage.event_time_ms)],
    stage.held_back_by && ['Held back by', stage.held_back_by],
    (stage.event_time_ms !== null || stage.records_late > 0) && ['Late records', number(stage.records_late)],
    stage.last_rejection && ['Last rejection', stage.last_rejection],
    stage.group && ['Group', html`<a href=${href('groups', stage.group)}>${stage.group}</a>`],
    ['Brokers', stage.brokers?.map(({ broker, state }) => `${broker} (${state})`).join(', ')],
    ['In this state since', dateTime(stage.since_ms)],
  ];
  return html`<div class="stack">
    <${Stats}>
      <${Stat} label="CPU" value=${percent(stage.rates.cpu)} hint="of one core" />
      <${Stat} label="CPU time" value=${duration(total('cpu_us') / 1000)} hint="since the stage started" />
      <${Stat} label="Memory" value=${bytes(total('memory_bytes'))} hint="of its plugins" />
      <${Stat} label="Throttled" value=${duration(total('throttled_us') / 1000)} hint="by a CPU limit" />
    <//>
    ${stage.plugins.length > 0 && html`<div class="card card-flush"><${Table} label="Plugins" columns=${COLUMNS} rows=${stage.plugins} /></div>`}
    <div class="columns">
      <${Facts} items=${facts} />
      ${history && html`<${HistoryChart} label="Lag" history=${history} lines=${[{ label: 'Lag', values: history.lag }]} />`}
    </div>
  </div>`;
}
