// The list of consumer groups, which the node searches and pages.
import { count } from '../../lib/format.js';
import { usePoll } from '../../lib/load.js';
import { setQuery } from '../../lib/router.js';
import { Async, Card, Empty, Page, SearchBox } from '../../ui.js';
import { html } from '../../vendor/preact.js';
import { AddressPager, BeyondEnd, LIST_POLL_MS, SilentBrokers, pageOf } from '../topics/lists.js';
import { GroupTable } from './table.js';

/** @param {ViewProps} props */
export default function Groups({ query }) {
  const page = pageOf(query);
  const list = usePoll('/v1/groups', page, { every: LIST_POLL_MS, keep: true });
  const filters = html`
    <${SearchBox} label="Search groups" value=${query.search} onChange=${(/** @type {string} */ search) => setQuery({ search, offset: null })} />
    <span class="groups-total muted small" role="status">${list.data && count(list.data.total, 'group')}</span>`;
  /** @param {Api<'GroupList'>} data */
  function content({ groups, total }) {
    if (groups.length > 0)
      return html`<${GroupTable} groups=${groups} /><${AddressPager} offset=${page.offset} total=${total} />`;
    if (total > 0) return html`<${BeyondEnd} />`;
    if (query.search) return html`<${Empty} title="No group matches “${query.search}”" />`;
    return html`<${Empty} icon="group" title="No groups to show">
      A group appears when a consumer joins it or commits an offset. Each stage of a pipeline has one, too.
    <//>`;
  }
  return html`<${Page} title="Groups">
    <${SilentBrokers} brokers=${list.data?.silent_brokers}>Some groups may be missing, and the lag of others is not known.<//>
    <${Card} flush actions=${filters}><${Async} of=${list} rows=${6}>${content}<//><//>
  <//>`;
}
