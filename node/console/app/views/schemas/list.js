// The subjects of the schema registry, each with its latest version.
import { count } from '../../lib/format.js';
import { useLoad } from '../../lib/load.js';
import { parseOrder, sorted } from '../../lib/order.js';
import { href, setQuery } from '../../lib/router.js';
import { useSession } from '../../lib/session.js';
import { Async, Button, Card, Empty, ErrorNotice, Page, SearchBox, Table } from '../../ui.js';
import { html, useState } from '../../vendor/preact.js';
import { AddressPager, BeyondEnd, LIST_POLL_MS, PAGE_SIZE, pageOf, sortingOf } from '../topics/lists.js';
import { RegisterDialog } from './register.js';
import { formatOf, read, versionOf } from './registry.js';

/** @typedef {import('./registry.js').Version} Version */

/** Each row takes a request, so the versions are loaded less often than the names. */
const VERSIONS_POLL_MS = 30_000;

/** @type {Record<string, (version: Version) => string | number>} */
const SORT_VALUES = { format: (of) => formatOf(of.schemaType), version: (of) => of.version, id: (of) => of.id };

/** Returns the names on one page, and their latest versions. @param {string[]} names @param {string} order @param {number} offset */
function usePage(names, order, offset) {
  const { key, descending } = parseOrder(order);
  const isByVersion = Object.hasOwn(SORT_VALUES, key);
  const fitsPage = names.length <= PAGE_SIZE;
  /** @param {(Version | null)[]} versions */
  function rowsBy(versions) {
    if (!isByVersion) return (descending ? names.toReversed() : names).slice(offset, offset + PAGE_SIZE);
    const values = new Map(versions.map((version) => [version?.subject, version && SORT_VALUES[key](version)]));
    return sorted(names, (name) => values.get(name), descending).slice(offset, offset + PAGE_SIZE);
  }
  /** This has the texts of all schemas, so it is not polled. @param {AbortSignal} signal @returns {Promise<Version[]>} */
  const loadAll = (signal) => read('/schemas', { latestOnly: true }, signal);
  const all = useLoad(isByVersion && !fitsPage ? loadAll : null, [order], { keep: true });
  const shown = fitsPage ? names : rowsBy(all.data ?? []);
  /** A subject may be deleted meanwhile, or hidden from this user. @param {AbortSignal} signal */
  const load = (signal) => Promise.all(shown.map((name) => versionOf(name, 'latest', signal).catch(() => null)));
  const { data = [] } = useLoad(load, [shown], { every: VERSIONS_POLL_MS, keep: true });
  const latest = new Map(data.map((version) => [version?.subject, version]));
  return { rows: fitsPage ? rowsBy(data) : shown, latest, error: all.error };
}

/** @param {ViewProps} props */
export default function Schemas({ query }) {
  const { search = '', offset } = pageOf(query);
  const [isRegistering, setRegistering] = useState(false);
  /** @type {import('../../lib/load.js').Loaded<string[]>} */
  const subjects = useLoad((signal) => read('/subjects', {}, signal), [], { every: LIST_POLL_MS });
  const words = search.toLowerCase().split(/\s+/);
  const matches = (subjects.data ?? []).filter((name) => words.every((word) => name.toLowerCase().includes(word)));
  const sorting = sortingOf(query);
  const { rows, latest, error } = usePage(matches, sorting.order, offset);
  /** @param {(version: Version) => Children} cell */
  const ofLatest = (cell) => (/** @type {string} */ name) => {
    const version = latest.get(name);
    return version && cell(version);
  };
  const columns = [
    { label: 'Subject', class: 'full', sort: 'name', cell: (/** @type {string} */ name) => name },
    { label: 'Format', class: 'nowrap', sort: 'format', cell: ofLatest((version) => formatOf(version.schemaType)) },
    {
      label: 'Latest version',
      numeric: true,
      class: 'nowrap',
      sort: 'version',
      cell: ofLatest((version) => version.version),
    },
    { label: 'Id', numeric: true, sort: 'id', cell: ofLatest((version) => version.id) },
  ];
  function content() {
    if (rows.length > 0) {
      return html`<${Table} label="Subjects" columns=${columns} rows=${rows} ...${sorting} href=${(/** @type {string} */ name) => href('schemas', name)} />
        <${AddressPager} offset=${offset} total=${matches.length} />`;
    }
    if (matches.length > 0) return html`<${BeyondEnd} />`;
    if (search) return html`<${Empty} title="No subject matches “${search}”" />`;
    return html`<${Empty} icon="code" title="No schemas to show">
      Register one here or with <code>millstream schema register</code>, or give your serializers the address${' '}
      <code>${new URL('registry', location.href).href}</code>.
    <//>`;
  }
  const filters = html`
    <${SearchBox} label="Search subjects" value=${search} onChange=${(/** @type {string} */ search) => setQuery({ search, offset: null })} />
    <span class="schemas-total muted small" role="status">${subjects.data && count(matches.length, 'subject')}</span>`;
  const { may } = useSession();
  const register = html`<${Button} kind="primary" icon="plus" onClick=${() => setRegistering(true)}>Register schema<//>`;
  return html`<${Page} title="Schemas" actions=${may.register_schemas && register}>
    <${ErrorNotice} error=${error} />
    <${Card} flush actions=${filters}><${Async} of=${subjects} rows=${6}>${content}<//><//>
    ${isRegistering && html`<${RegisterDialog} onClose=${() => setRegistering(false)} />`}
  <//>`;
}
