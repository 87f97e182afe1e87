// The subjects of the schema registry, each with its latest version.
import { count } from '../../lib/format.js';
import { useLoad } from '../../lib/load.js';
import { href, setQuery } from '../../lib/router.js';
import { Async, Card, Empty, Page, SearchBox, Table } from '../../ui.js';
import { html } from '../../vendor/preact.js';
import { AddressPager, BeyondEnd, LIST_POLL_MS, PAGE_SIZE, pageOf } from '../topics/lists.js';
import { formatOf, read, versionOf } from './registry.js';

/** @typedef {import('./registry.js').Version} Version */

/** Each row takes a request, so the versions are loaded less often than the names. */
const VERSIONS_POLL_MS = 30_000;

/** @param {ViewProps} props */
export default function Schemas({ query }) {
  const { search = '', offset } = pageOf(query);
  /** @type {import('../../lib/load.js').Loaded<string[]>} */
  const subjects = useLoad((signal) => read('/subjects', {}, signal), [], { every: LIST_POLL_MS });
  const words = search.toLowerCase().split(/\s+/);
  const matches = (subjects.data ?? []).filter((name) => words.every((word) => name.toLowerCase().includes(word)));
  const rows = matches.slice(offset, offset + PAGE_SIZE);
  /** A subject may be deleted meanwhile, or hidden from this user. @param {AbortSignal} signal */
  const loadLatest = (signal) => Promise.all(rows.map((name) => versionOf(name, 'latest', signal).catch(() => null)));
  const latest = useLoad(loadLatest, rows, { every: VERSIONS_POLL_MS, keep: true }).data;
  /** @param {(version: Version) => Children} cell */
  const ofLatest = (cell) => (/** @type {string} */ name) => {
    const version = latest?.find((version) => version?.subject === name);
    return version && cell(version);
  };
  const columns = [
    { label: 'Subject', class: 'full', cell: (/** @type {string} */ name) => name },
    { label: 'Format', class: 'nowrap', cell: ofLatest((version) => formatOf(version.schemaType)) },
    { label: 'Latest version', numeric: true, class: 'nowrap', cell: ofLatest((version) => version.version) },
    { label: 'Id', numeric: true, cell: ofLatest((version) => version.id) },
  ];
  function content() {
    if (rows.length > 0) {
      return html`<${Table} label="Subjects" columns=${columns} rows=${rows} href=${(/** @type {string} */ name) => href('schemas', name)} />
        <${AddressPager} offset=${offset} total=${matches.length} />`;
    }
    if (matches.length > 0) return html`<${BeyondEnd} />`;
    if (search) return html`<${Empty} title="No subject matches “${search}”" />`;
    return html`<${Empty} icon="code" title="No schemas to show">
      Register one with <code>millstream schema register</code>, or give your serializers the address${' '}
      <code>${new URL('registry', location.href).href}</code>.
    <//>`;
  }
  const filters = html`
    <${SearchBox} label="Search subjects" value=${search} onChange=${(/** @type {string} */ search) => setQuery({ search, offset: null })} />
    <span class="schemas-total muted small" role="status">${subjects.data && count(matches.length, 'subject')}</span>`;
  return html`<${Page} title="Schemas">
    <${Card} flush actions=${filters}><${Async} of=${subjects} rows=${6}>${content}<//><//>
  <//>`;
}
