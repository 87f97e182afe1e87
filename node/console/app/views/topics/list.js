// The list of topics, which the node searches, sorts and pages.
import { NONE, bytes, count, number, rate } from '../../lib/format.js';
import { usePoll } from '../../lib/load.js';
import { sortParameters } from '../../lib/order.js';
import { href, setQuery } from '../../lib/router.js';
import { useSession } from '../../lib/session.js';
import { Button, Card, Checkbox, Empty, Page, SearchBox, Table } from '../../ui.js';
import { html, useState } from '../../vendor/preact.js';
import { TopicBadges } from './badges.js';
import { CreateTopic } from './create.js';
import {
  AddressPager,
  BeyondEnd,
  FewLinks,
  LIST_POLL_MS,
  SORTED_POLL_MS,
  SilentBrokers,
  SortedList,
  pageOf,
  sortingOf,
} from './lists.js';

const TRAFFIC_POLL_MS = 10_000;
const SORT_KEYS = ['partitions', 'replication_factor', 'records_max', 'size_bytes', 'records_in'];

/** @param {ViewProps} props */
export default function Topics({ query }) {
  const { worker, may } = useSession();
  const [isCreating, setCreating] = useState(false);
  const sorting = sortingOf(query);
  const page = { ...pageOf(query), ...sortParameters(sorting.order, SORT_KEYS) };
  const every = page.sort ? SORTED_POLL_MS : LIST_POLL_MS;
  const internal = query.internal === 'true';
  const list = usePoll('/v1/topic-list', { ...page, internal }, { every, keep: true });
  const create =
    !worker &&
    may.create_topics &&
    html`<${Button} kind="primary" icon="plus" onClick=${() => setCreating(true)}>Create topic<//>`;
  const filters = html`
    <${SearchBox} label="Search topics" value=${query.search} onChange=${(/** @type {string} */ search) => setQuery({ search, offset: null })} />
    <${Checkbox} label="Show internal topics" checked=${internal} onChange=${(/** @type {boolean} */ internal) => setQuery({ internal, offset: null })} />
    <span class="topics-total muted small" role="status">${list.data && count(list.data.total, 'topic')}</span>`;
  return html`<${Page} title="Topics" actions=${create}>
    <${SilentBrokers} brokers=${list.data?.silent_brokers}>The records and sizes of some topics are not known.<//>
    <${Card} flush actions=${filters}>
      <${SortedList} of=${list} rows=${6}>
        ${(/** @type {Api<'TopicList'>} */ data) =>
          data.topics.length === 0
            ? html`<${NoTopics} list=${data} search=${query.search} />`
            : html`<${TopicTable} topics=${data.topics} ...${sorting} /><${AddressPager} offset=${page.offset} total=${data.total} />`}
      <//>
    <//>
    ${isCreating && html`<${CreateTopic} onClose=${() => setCreating(false)} />`}
  <//>`;
}

/** Other properties go to the table. @param {{topics: Api<'ListedTopic'>[]}} props */
function TopicTable({ topics, ...rest }) {
  const { worker, may } = useSession();
  const names = topics.map(({ name }) => name).join();
  const traffic = usePoll(worker ? null : '/v1/traffic', { topics: names }, { every: TRAFFIC_POLL_MS, keep: true });
  const rates = new Map(Object.entries(traffic.data ?? {}));
  /** @param {Api<'ListedTopic'>} topic */
  function rateOf({ name }) {
    const value = rates.get(name)?.records_in;
    return html`<span class=${value ? '' : 'muted'}>${rate(value)}</span>`;
  }
  /** @param {Api<'ListedTopic'>} topic */
  function pipelinesOf({ stages }) {
    const pipelines = [...new Set(stages.map((use) => use.pipeline))];
    if (pipelines.length === 0) return html`<span class="muted">${NONE}</span>`;
    return html`<${FewLinks} links=${pipelines.map((name) => [name, href('pipelines', name)])} />`;
  }
  /** @type {(import('../../ui/table.js').Column<Api<'ListedTopic'>> | false)[]} */
  const columns = [
    {
      label: 'Topic',
      class: 'topic-name',
      sort: 'name',
      cell: (topic) => html`<span>${topic.name}</span><${TopicBadges} topic=${topic} />`,
    },
    may.describe_pipelines && { label: 'Pipelines', optional: true, cell: pipelinesOf },
    { label: 'Partitions', numeric: true, sort: 'partitions', cell: (topic) => number(topic.partitions) },
    {
      label: 'Replicas',
      numeric: true,
      optional: true,
      sort: 'replication_factor',
      cell: (topic) => topic.replication_factor,
    },
    { label: 'Records, at most', numeric: true, sort: 'records_max', cell: (topic) => number(topic.records_max) },
    may.describe_cluster && {
      label: 'On disk',
      numeric: true,
      sort: 'size_bytes',
      cell: (topic) => bytes(topic.size_bytes),
    },
    !worker && { label: 'Records in', numeric: true, optional: true, sort: 'records_in', cell: rateOf },
  ];
  return html`<${Table}
    label="Topics"
    columns=${columns}
    rows=${topics}
    rowKey=${(/** @type {Api<'ListedTopic'>} */ topic) => topic.name}
    href=${(/** @type {Api<'ListedTopic'>} */ topic) => href('topics', topic.name)}
    ...${rest}
  />`;
}

/** @param {{list: Api<'TopicList'>, search?: string}} props */
function NoTopics({ list, search }) {
  const { may } = useSession();
  if (list.total > 0) return html`<${BeyondEnd} />`;
  const hidden = list.internal_left_out;
  const more =
    hidden > 0 &&
    html`<${Button} onClick=${() => setQuery({ internal: true })}>Show ${count(hidden, 'internal topic')}<//>`;
  if (search) return html`<${Empty} title="No topic matches “${search}”" actions=${more} />`;
  return html`<${Empty} icon="topic" title=${may.describe_cluster ? 'No topics yet' : 'No topics that you may see'} actions=${more}>
    A topic stores records. Create one here, apply a pipeline, or run <code>millstream topic create NAME</code>.
  <//>`;
}
