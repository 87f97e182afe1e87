// The list of consumer groups, which the node searches, sorts and pages.
import { count } from '../../lib/format.js';
import { usePoll } from '../../lib/load.js';
import { sortParameters } from '../../lib/order.js';
import { setQuery } from '../../lib/router.js';
import { Card, Empty, Page, SearchBox } from '../../ui.js';
import { html } from '../../vendor/preact.js';
import {
  AddressPager,
  BeyondEnd,
  LIST_POLL_MS,
  SORTED_POLL_MS,
  SilentBrokers,
  SortedList,
  pageOf,
  sortingOf,
} from '../topics/lists.js';
import { GroupTable, SORT_KEYS } from './table.js';

/** @param {ViewProps} props */
export default function Groups({ query }) {
  const sorting = sortingOf(query);
  const page = { ...pageOf(query), ...sortParameters(sorting.order, SORT_KEYS) };
  const every = page.sort ? SORTED_POLL_MS : LIST_POLL_MS;
  const list = usePoll('/v1/groups', page, { every, keep: true });
  const filters = html`
    <${SearchBox} label="Search groups" value=${query.search} onChange=${(/** @type {string} */ search) => setQuery({ search, offset: null })} />
    <span class="groups-total muted small" role="status">${list.data && count(list.data.total, 'group')}</span>`;
  /** @param {Api<'GroupList'>} data */
  function content({ groups, total }) {
    if (groups.length > 0)
      return html`<${GroupTable} groups=${groups} ...${sorting} /><${AddressPager} offset=${page.offset} total=${total} />`;
    if (total > 0) return html`<${BeyondEnd} />`;
    if (query.search) return html`<${Empty} title="No group matches “${query.search}”" />`;
    return html`<${Empty} icon="group" title="No groups to show">
      A group appears when a consumer joins it or commits an offset. Each stage of a pipeline has one, too.
    <//>`;
  }
  return html`<${Page} title="Groups">
    <${SilentBrokers} brokers=${list.data?.silent_brokers}>Some groups may be missing, and the lag of others is not known.<//>
    <${Card} flush actions=${filters}><${SortedList} of=${list} rows=${6}>${content}<//><//>
  <//>`;
}
