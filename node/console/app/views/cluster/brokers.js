// The brokers of the cluster, its problems, and the partitions that lack replicas or are moving.
import { bytes, count, NONE, number, sentence } from '../../lib/format.js';
import { usePoll } from '../../lib/load.js';
import { Async, Badge, Card, CopyButton, Facts, Meter, Notice, Prose, Stat, Stats, Table } from '../../ui.js';
import { html } from '../../vendor/preact.js';
import { ClusterPage } from './page.js';
import { Moves, TroubledPartitions } from './partitions.js';

/** @typedef {Api<'ClusterHealth'>} Health */
/** @typedef {Api<'BrokerHealth'>} Broker */

export default function Brokers() {
  const cluster = usePoll('/v1/cluster', {}, { every: 5000 });
  const problems = cluster.data?.problems.length;
  const state = html`<${Badge} dot tone=${problems ? 'danger' : 'ok'}>${problems ? count(problems, 'problem') : 'Healthy'}<//>`;
  return html`<${ClusterPage} tab="brokers" badges=${cluster.data && !cluster.error && state}>
    <${Async} of=${cluster}>
      ${(/** @type {Health} */ health) =>
        html`${health.problems.map((problem) => html`<${Problem} tone="danger" ...${problem} />`)}
          ${health.warnings.map((problem) => html`<${Problem} tone="warning" ...${problem} />`)}
          <${Figures} health=${health} />
          <${BrokerTable} brokers=${health.brokers} />
          <${TroubledPartitions} health=${health} />
          <${Moves} health=${health} onChanged=${cluster.refresh} />
          <${Details} health=${health} />`}
    <//>
  <//>`;
}

/** @param {Api<'ClusterProblem'> & {tone: Tone}} props */
function Problem({ tone, what, remedy }) {
  return html`<${Notice} tone=${tone} title=${html`<${Prose} text=${sentence(what)} />`}><${Prose} text=${sentence(remedy)} /><//>`;
}

/** @param {{health: Health}} props */
function Figures({ health: { brokers, partitions, without_leader, under_replicated, moving } }) {
  const alive = brokers.filter(({ state }) => state === 'alive').length;
  return html`<${Stats}>
    <${Stat} label="Brokers alive" value="${alive} of ${brokers.length}" tone=${alive < brokers.length ? 'danger' : 'neutral'} />
    <${Stat} label="Partitions" value=${number(partitions)} />
    <${Stat} label="Without a leader" value=${number(without_leader.count)} tone=${without_leader.count ? 'danger' : 'neutral'} />
    <${Stat} label="Under-replicated" value=${number(under_replicated.count)} tone=${under_replicated.count ? 'warning' : 'neutral'} />
    <${Stat} label="Moving" value=${number(moving.count)} />
  <//>`;
}

/** @param {Broker} broker */
function stateOf({ state, unwritable_log_dirs }) {
  return html`<${Badge} dot tone=${state === 'alive' ? 'ok' : 'danger'}>${state[0].toUpperCase() + state.slice(1)}<//>
    ${unwritable_log_dirs.map(
      ({ path, error, free_bytes }) =>
        html`<div class="small text-danger">${path}: ${error ?? `full, ${bytes(free_bytes)} free`}</div>`,
    )}`;
}

/** @param {{brokers: Broker[]}} props */
function BrokerTable({ brokers }) {
  const most = Math.max(...brokers.map(({ replicas }) => replicas));
  /** @param {number} value @param {string} label */
  const share = (value, label) =>
    html`<div class="broker-share">${number(value)}<${Meter} value=${value / most} label=${label} /></div>`;
  /** @type {(import('../../ui/table.js').Column<Broker> | false)[]} */
  const columns = [
    {
      label: 'Broker',
      sort: (of) => of.id,
      cell: ({ id, is_controller, is_voter }) =>
        html`<div class="row">
          <strong>Broker ${id}</strong>
          ${is_controller ? html`<${Badge} tone="accent">Controller<//>` : is_voter && html`<${Badge}>Voter<//>`}
        </div>`,
    },
    { label: 'State', sort: (of) => of.state, cell: stateOf },
    { label: 'Leaders', sort: (of) => of.leads, cell: ({ id, leads }) => share(leads, `Leaders on broker ${id}`) },
    {
      label: 'Replicas',
      sort: (of) => of.replicas,
      cell: ({ id, replicas }) => share(replicas, `Replicas on broker ${id}`),
    },
    brokers.some(({ rack }) => rack) && { label: 'Rack', sort: (of) => of.rack, cell: ({ rack }) => rack ?? NONE },
    { label: 'Address for clients', class: 'mono full', cell: ({ address }) => address ?? NONE },
    { label: 'Address for brokers', class: 'mono', optional: true, cell: ({ inter_broker }) => inter_broker ?? NONE },
  ];
  return html`<${Card} flush title="Brokers"><${Table} label="Brokers" columns=${columns} rows=${brokers} pageSize=${50} /><//>`;
}

/** @param {{health: Health}} props */
function Details({ health: { cluster_id, controller, level } }) {
  const items = [
    [
      'Cluster id',
      html`<span class="mono">${cluster_id}</span> <${CopyButton} text=${cluster_id} label="Copy the cluster id" />`,
    ],
    ['Controller', controller == null ? 'None at present' : `Broker ${controller}`],
    level && [
      'Cluster level',
      level.current + (level.current < level.supported ? `; this broker supports ${level.supported}` : ''),
    ],
  ];
  return html`<${Card} title="Details"><${Facts} items=${items} /><//>`;
}
