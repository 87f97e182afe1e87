// The access control entries: lists, adds and deletes them.
import { post } from '../../lib/api.js';
import { usePoll } from '../../lib/load.js';
import { setQuery } from '../../lib/router.js';
import { useSession } from '../../lib/session.js';
import { Async, Badge, Button, Card, Confirm, Empty, Notice, SearchBox, Table, toast } from '../../ui.js';
import { html, useState } from '../../vendor/preact.js';
import { AddEntries, describe, resourceText, words } from './acl-form.js';
import { ClusterPage } from './page.js';

/** @typedef {Api<'AclEntry'>} Entry */

/** @param {ViewProps} props */
export default function Acls({ query: { search = '' } }) {
  const { may, acls_enforced } = useSession();
  const entries = usePoll('/v1/acls', {}, { every: 10_000 });
  const [isAdding, setAdding] = useState(false);
  const [doomed, setDoomed] = useState(/** @type {Entry | null} */ (null));
  /** @type {(import('../../ui/table.js').Column<Entry> | false)[]} */
  const columns = [
    {
      label: 'Principal',
      sort: (entry) => entry.principal,
      cell: ({ principal }) => html`<strong>${principal}</strong>`,
    },
    {
      label: 'Permission',
      sort: (entry) => entry.permission,
      cell: ({ permission }) =>
        html`<${Badge} tone=${permission === 'DENY' ? 'danger' : 'ok'}>${words(permission)}<//>`,
    },
    { label: 'Operation', sort: (entry) => entry.operation, cell: ({ operation }) => words(operation) },
    {
      label: 'From',
      sort: (entry) => entry.host,
      cell: ({ host }) => (host === '*' ? html`<span class="muted">Any host</span>` : host),
    },
    { label: 'Resource', class: 'full', sort: (entry) => resourceText(entry).join(' '), cell: resourceOf },
    may.alter_cluster && {
      label: 'Actions',
      actions: true,
      cell: (entry) =>
        html`<${Button} kind="ghost" small icon="trash" label="Delete: ${describe(entry)}" onClick=${() => setDoomed(entry)} />`,
    },
  ];
  /** @param {Entry} entry */
  async function remove(entry) {
    const { refused } = await post('/v1/acls/remove', {}, [entry]);
    if (refused.length > 0) throw new Error(refused[0].error);
    toast('Deleted the entry');
    entries.refresh();
  }
  const add =
    may.alter_cluster && html`<${Button} kind="primary" icon="plus" onClick=${() => setAdding(true)}>Add entries<//>`;
  const empty = search
    ? html`<${Empty} title="No entry matches">Super users need no entries: they may do everything.<//>`
    : html`<${Empty} icon="lock" title="No access control entries">An entry allows or denies a user an operation, such as reading a topic.<//>`;
  const searchBox = html`<${SearchBox} label="Search entries" value=${search} onChange=${(/** @type {string} */ search) => setQuery({ search })} />`;
  return html`<${ClusterPage} tab="acls" actions=${add}>
    ${
      !acls_enforced &&
      html`<${Notice} tone="warning" title="This broker does not enforce entries">
      Set <code>authorizer.class.name</code>, or start it with <code>millstream up --secure</code>.
    <//>`
    }
    <${Card} flush actions=${searchBox}>
      <${Async} of=${entries}>
        ${(/** @type {Entry[]} */ all) =>
          html`<${Table} key=${search} label="Access control entries" columns=${columns} rows=${matching(all, search)} pageSize=${50} empty=${empty} />`}
      <//>
    <//>
    ${isAdding && html`<${AddEntries} onChanged=${entries.refresh} onClose=${() => setAdding(false)} />`}
    ${
      doomed &&
      html`<${Confirm} title="Delete this entry?" action="Delete entry" onConfirm=${() => remove(doomed)} onClose=${() => setDoomed(null)}>
      <p><strong>${describe(doomed)}</strong></p>
      <p>This takes effect at once, also for clients that are connected.</p>
    <//>`
    }
  <//>`;
}

/** @param {Entry} entry */
function resourceOf(entry) {
  const [kind, name] = resourceText(entry);
  return html`${kind[0].toUpperCase() + kind.slice(1)} ${name && html`<code>${name}</code>`}`;
}

/** Returns the entries that have all words of the search, by principal. @param {Entry[]} entries @param {string} search */
function matching(entries, search) {
  const wanted = search.toLowerCase().split(' ');
  return entries
    .filter((entry) => wanted.every((word) => describe(entry).toLowerCase().includes(word)))
    .sort((a, b) => a.principal.localeCompare(b.principal));
}
