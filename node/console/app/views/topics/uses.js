// The stages and the groups that use a topic.
import { number } from '../../lib/format.js';
import { usePoll } from '../../lib/load.js';
import { sortParameters } from '../../lib/order.js';
import { href } from '../../lib/router.js';
import { store, stored } from '../../lib/storage.js';
import { Async, Card, Notice, Pager, Table } from '../../ui.js';
import { html, useState } from '../../vendor/preact.js';
import { GroupTable, SORT_KEYS } from '../groups/table.js';
import { SilentBrokers } from './lists.js';

const PAGE_SIZE = 10;
/** The node has to look at every group for this list. */
const GROUPS_POLL_MS = 10_000;
const STORED_ORDER = 'order:groups-of-topic';

const ROLES = {
  view: 'Defines this view',
  ingest: 'Processes new records',
  output: 'Writes',
  dead_letters: 'Writes dead letters',
  input: 'Reads',
  table: 'Reads it as a table',
  state: 'Keeps its state here',
};

/** @param {{stages: Api<'TopicUse'>[]}} props */
export function TopicStages({ stages }) {
  /** @type {import('../../ui/table.js').Column<Api<'TopicUse'>>[]} */
  const columns = [
    { label: 'Stage', sort: (use) => `${use.pipeline}/${use.stage}`, cell: (use) => `${use.pipeline}/${use.stage}` },
    { label: 'Use', class: 'full', sort: (use) => ROLES[use.role], cell: (use) => ROLES[use.role] },
  ];
  return html`<${Card} title="Stages" flush>
    <${Table}
      label="Stages"
      columns=${columns}
      rows=${stages}
      pageSize=${PAGE_SIZE}
      href=${(/** @type {Api<'TopicUse'>} */ use) => href('pipelines', use.pipeline, 'stages', use.stage)}
      empty=${html`<p class="topics-none muted">No pipeline uses this topic.</p>`}
    />
  <//>`;
}

/** @param {{topic: string}} props */
export function TopicGroups({ topic }) {
  const [offset, setOffset] = useState(0);
  const [order, setOrder] = useState(() => stored(STORED_ORDER) ?? '');
  /** @param {string} next */
  function sort(next) {
    store(STORED_ORDER, next || null);
    setOrder(next);
    setOffset(0);
  }
  const page = { topic, offset, limit: PAGE_SIZE, ...sortParameters(order, SORT_KEYS) };
  const list = usePoll('/v1/groups', page, { every: GROUPS_POLL_MS, keep: true });
  return html`<${Card} title="Groups" flush>
    <${Async} of=${list} rows=${2}>
      ${(/** @type {Api<'GroupList'>} */ { groups, total, not_examined, silent_brokers }) => html`
        <${SilentBrokers} brokers=${silent_brokers}>Some groups may be missing.<//>
        ${not_examined > 0 && html`<${Notice}>There are too many groups: ${number(not_examined)} were not examined.<//>`}
        ${
          total === 0
            ? html`<p class="topics-none muted">No group reads this topic.</p>`
            : html`<${GroupTable} groups=${groups} brief order=${order || 'name'} onSort=${sort} />`
        }
        <${Pager} offset=${offset} size=${PAGE_SIZE} total=${total} onChange=${setOffset} />`}
    <//>
  <//>`;
}
