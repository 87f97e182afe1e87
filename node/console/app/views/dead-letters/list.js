// The dead letter topics of all pipelines, with the letters that wait in each.
import { ago, sentence } from '../../lib/format.js';
import { useGet } from '../../lib/load.js';
import { sortParameters } from '../../lib/order.js';
import { href, setQuery } from '../../lib/router.js';
import { Button, Card, Empty, Page, Pager, SearchBox, Table } from '../../ui.js';
import { html } from '../../vendor/preact.js';
import { SortedList, sortingOf } from '../topics/lists.js';
import { newestOf, Stages, waitingOf } from './summary.js';

/** The size of the node's pages. */
const PAGE_TOPICS = 20;
const SORT_KEYS = ['waiting', 'newest'];

/** @type {import('../../ui/table.js').Column<Api<'LetterTopic'>>[]} */
const COLUMNS = [
  { label: 'Topic', sort: 'name', cell: (row) => row.topic },
  {
    label: 'Waiting',
    numeric: true,
    sort: 'waiting',
    cell: (row) => html`<span class=${row.waiting > 0 ? 'text-warning' : 'muted'}>${waitingOf(row)}</span>`,
  },
  { label: 'Newest', class: 'nowrap', sort: 'newest', cell: (row) => ago(newestOf(row)) },
  { label: 'Stages', class: 'full', cell: (row) => html`<${Stages} stages=${row.stages} />` },
  {
    label: 'Most frequent reason',
    class: 'full letter-reason',
    cell: ({ causes, problem }) =>
      causes[0]?.reason ?? (problem && html`<span class="muted">${sentence(problem)}</span>`),
  },
];

/** @param {ViewProps} props */
export default function DeadLetterTopics({ query }) {
  const { search, offset } = query;
  const sorting = sortingOf(query);
  const page = { search, offset, ...sortParameters(sorting.order, SORT_KEYS) };
  // Counting reads the letters, so this view does not poll.
  const list = useGet('/v1/dead-letters', page, { keep: true });
  const searchBox = html`<${SearchBox}
    label="Search topics and stages"
    value=${search}
    onChange=${(/** @type {string} */ search) => setQuery({ search, offset: null })}
  />`;
  const empty = search
    ? html`<${Empty} title="No topic matches" />`
    : html`<${Empty} icon="dead-letter" title="No dead letter topics">
        A stage with <code>on_error: {dead_letter: TOPIC}</code> keeps the records that it can't process. You can correct
        and replay them here.
      <//>`;
  return html`<${Page}
    title="Dead letters"
    hint="Records that a stage could not process."
    actions=${html`<${Button} icon="refresh" onClick=${list.refresh}>Refresh<//>`}
  >
    <${Card} flush actions=${(search || page.sort || Boolean(list.data?.total)) && searchBox}>
      <${SortedList} of=${list}>
        ${(/** @type {Api<'LetterTopics'>} */ { topics, total }) =>
          html`<${Table}
              label="Dead letter topics"
              columns=${COLUMNS}
              rows=${topics}
              href=${(/** @type {Api<'LetterTopic'>} */ row) => href('dead-letters', row.topic)}
              empty=${empty}
              ...${sorting}
            />
            <${Pager} offset=${Number(offset ?? 0)} size=${PAGE_TOPICS} total=${total} onChange=${(/** @type {number} */ offset) => setQuery({ offset })} />`}
      <//>
    <//>
  <//>`;
}
