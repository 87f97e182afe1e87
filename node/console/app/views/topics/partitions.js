// A topic's partitions, its traffic, and the stages and groups that use it.
import { bytes, number, rate } from '../../lib/format.js';
import { usePoll } from '../../lib/load.js';
import { href } from '../../lib/router.js';
import { useSession } from '../../lib/session.js';
import { Async, Badge, Button, Card, Notice, Stat, Stats, Table, TopicPage } from '../../ui.js';
import { HistoryCard } from '../../ui/history-chart.js';
import { html, useState } from '../../vendor/preact.js';
import { TopicBadges } from './badges.js';
import { AddPartitions } from './grow.js';
import { LIST_POLL_MS, SilentBrokers } from './lists.js';
import { TopicGroups, TopicStages } from './uses.js';

const PAGE_SIZE = 25;

/** @param {ViewProps} props */
export default function Partitions({ params: { topic: name } }) {
  const { worker, may } = useSession();
  const [isGrowing, setGrowing] = useState(false);
  const topic = usePoll('/v1/topics/{name}', { name }, { every: LIST_POLL_MS });
  const mayGrow = !worker && topic.data?.kind === 'topic' && topic.data.allowed.includes('ALTER');
  const actions = mayGrow && html`<${Button} icon="plus" onClick=${() => setGrowing(true)}>Add partitions<//>`;
  return html`<${TopicPage} name=${name} tab="partitions" badges=${html`<${TopicBadges} topic=${topic.data} />`} actions=${actions}>
    <${Async} of=${topic}>
      ${(/** @type {Api<'Topic'>} */ data) => html`
        <${SilentBrokers} brokers=${data.silent_brokers}>The offsets and sizes of some partitions are not known.<//>
        ${
          data.source &&
          html`<${Notice}>
          A view stores nothing. It has the partitions and offsets of <a href=${href('topics', data.source, 'partitions')}>${data.source}</a>.
        <//>`
        }
        <${Stats}>
          <${Stat} label="Records, at most" value=${number(data.records_max)} hint="Counted by offsets" />
          ${may.describe_cluster && data.kind !== 'view' && html`<${Stat} label="On disk" value=${bytes(data.size_bytes)} hint="Of one replica" />`}
          <${Stat} label="Partitions" value=${number(data.partitions.length)} />
          <${Stat} label="Replicas" value=${data.partitions[0].replicas.length} hint="Of each partition" />
        <//>
        <${Card} title="Partitions" flush><${PartitionTable} topic=${data} /><//>
        <div class="columns topics-uses">
          ${may.describe_pipelines && html`<${TopicStages} stages=${data.stages} />`}
          <${TopicGroups} key=${name} topic=${name} />
        </div>
        ${!worker && html`<${HistoryCard} title="Records per second" of=${{ topic: name, partial: true }} lines=${trafficLines} format=${rate} />`}
        ${isGrowing && html`<${AddPartitions} topic=${data} onChanged=${topic.refresh} onClose=${() => setGrowing(false)} />`}`}
    <//>
  <//>`;
}

/** @param {Api<'Partition'>} partition */
function replicasOf({ replicas, isr }) {
  const behind = replicas.filter((id) => !isr.includes(id));
  return html`${replicas.join(', ')} ${behind.length > 0 && html`<${Badge} tone="warning">${behind.join(', ')} not in sync<//>`}`;
}

/** @param {Api<'Partition'>} partition */
function leaderOf({ leader }) {
  return leader == null ? html`<${Badge} tone="danger" dot>Offline<//>` : `Broker ${leader}`;
}

/** @param {{topic: Api<'Topic'>}} props */
function PartitionTable({ topic: { partitions } }) {
  /** @param {Api<'Partition'>} partition */
  const offsetsOf = ({ start_offset: start, end_offset: end }) => (start == null || end == null ? null : end - start);
  /** @type {(import('../../ui/table.js').Column<Api<'Partition'>> | false)[]} */
  const columns = [
    {
      label: 'Partition',
      sort: (of) => of.partition,
      cell: (of) => html`<span class="topics-on-phone">Partition </span>${of.partition}`,
    },
    { label: 'Leader', sort: (of) => of.leader, cell: leaderOf },
    { label: 'On brokers', cell: replicasOf },
    { label: 'Start offset', numeric: true, sort: (of) => of.start_offset, cell: (of) => number(of.start_offset) },
    { label: 'End offset', numeric: true, sort: (of) => of.end_offset, cell: (of) => number(of.end_offset) },
    { label: 'Records, at most', numeric: true, sort: offsetsOf, cell: (of) => number(offsetsOf(of)) },
    partitions.some((of) => of.size_bytes != null) && {
      label: 'On disk',
      numeric: true,
      sort: (of) => of.size_bytes,
      cell: (of) => bytes(of.size_bytes),
    },
  ];
  return html`<${Table} label="Partitions" columns=${columns} rows=${partitions} pageSize=${PAGE_SIZE} />`;
}

/** @param {Api<'History'>} history */
const trafficLines = ({ records_in, records_out }) => [
  { label: 'In', values: records_in },
  { label: 'Out', values: records_out },
];
