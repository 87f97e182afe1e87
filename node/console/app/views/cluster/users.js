// The users of the cluster: lists, adds and deletes them, and sets their passwords.
import { del, post, put } from '../../lib/api.js';
import { usePoll } from '../../lib/load.js';
import { href, setQuery, withQuery } from '../../lib/router.js';
import { useSession } from '../../lib/session.js';
import {
  Async,
  Badge,
  Button,
  Card,
  Confirm,
  Dialog,
  Empty,
  Input,
  Notice,
  SearchBox,
  Table,
  toast,
} from '../../ui.js';
import { html, useState } from '../../vendor/preact.js';
import { ClusterPage } from './page.js';

/** @typedef {{user: string, isSelf: boolean, onChanged: () => void, onClose: () => void}} DialogProps */

/** @param {ViewProps} props */
export default function Users({ query: { search = '' } }) {
  const session = useSession();
  const users = usePoll('/v1/users', {}, { every: 5000 });
  const [open, setOpen] = useState(/** @type {{dialog: unknown, user: string} | null} */ (null));
  /** @param {unknown} dialog */
  const opener =
    (dialog, user = '') =>
    () =>
      setOpen({ dialog, user });
  /** @type {(import('../../ui/table.js').Column<Api<'ListedUser'>> | false)[]} */
  const columns = [
    {
      label: 'User',
      sort: (of) => of.user,
      cell: ({ user }) =>
        html`<strong>${user}</strong> ${user === session.user && html`<${Badge} tone="accent">You<//>`}`,
    },
    { label: 'Mechanisms', class: 'muted', optional: true, cell: ({ mechanisms }) => mechanisms.join(', ') },
    {
      label: 'Permissions',
      class: 'full',
      cell: ({ user }) =>
        html`<a href=${withQuery(href('cluster', 'acls'), { search: `User:${user}` })}>Show entries</a>`,
    },
    session.may.alter_cluster && {
      label: 'Actions',
      actions: true,
      cell: ({ user }) =>
        html`<${Button} kind="ghost" small icon="lock" label="Set the password of ${user}" onClick=${opener(SetPassword, user)} />
          <${Button} kind="ghost" small icon="trash" label="Delete ${user}" onClick=${opener(DeleteUser, user)} />`,
    },
  ];
  const add =
    session.may.alter_cluster && html`<${Button} kind="primary" icon="plus" onClick=${opener(AddUser)}>Add user<//>`;
  const empty = search
    ? html`<${Empty} title="No user matches" />`
    : html`<${Empty} icon="user" title="No users yet">Users log in with a password, to Kafka's listeners and to this console.<//>`;
  const searchBox = html`<${SearchBox} label="Search users" value=${search} onChange=${(/** @type {string} */ search) => setQuery({ search })} />`;
  return html`<${ClusterPage} tab="users" actions=${add}>
    ${
      session.login === 'none' &&
      html`<${Notice} title="This console asks for no login">
      Everyone who reaches it may do everything. <code>millstream up --secure</code> sets up logins and permissions.
    <//>`
    }
    <${Card} flush actions=${searchBox}>
      <${Async} of=${users}>
        ${(/** @type {Api<'ListedUser'>[]} */ all) => {
          const rows = all.filter(({ user }) => user.toLowerCase().includes(search.toLowerCase()));
          return html`<${Table} key=${search} label="Users" columns=${columns} rows=${rows} pageSize=${50} empty=${empty} />`;
        }}
      <//>
    <//>
    ${
      open &&
      html`<${open.dialog} user=${open.user} isSelf=${open.user === session.user} onChanged=${users.refresh} onClose=${() => setOpen(null)} />`
    }
  <//>`;
}

/** @param {{value: string, onChange: (value: string) => void}} props */
const Password = (props) =>
  html`<${Input} label="Password" type="password" autocomplete="new-password" required ...${props} />`;

/** @param {DialogProps} props */
function AddUser({ onChanged, onClose }) {
  const [user, setUser] = useState('');
  const [password, setPassword] = useState('');
  async function add() {
    const added = await post('/v1/users', {}, { user: user.trim(), password });
    toast(`Added the user ${added.user}`);
    onChanged();
  }
  return html`<${Dialog} title="Add a user" action="Add user" onSubmit=${add} onClose=${onClose}>
    <${Input} label="Name" required value=${user} onChange=${setUser} hint="Access control entries give the user permissions." />
    <${Password} value=${password} onChange=${setPassword} />
  <//>`;
}

/** @param {DialogProps} props */
function SetPassword({ user, isSelf, onChanged, onClose }) {
  const [password, setPassword] = useState('');
  async function save() {
    await put('/v1/users/{name}/password', { name: user }, { password });
    toast(`Set the password of ${user}`);
    onChanged();
  }
  return html`<${Dialog} title="Set the password of ${user}" action="Set password" onSubmit=${save} onClose=${onClose}>
    <p>The old password stops working, and the user's tokens are revoked.${isSelf && ' You will have to log in again.'}</p>
    <${Password} value=${password} onChange=${setPassword} />
  <//>`;
}

/** @param {DialogProps} props */
function DeleteUser({ user, isSelf, onChanged, onClose }) {
  async function remove() {
    await del('/v1/users/{name}', { name: user });
    toast(`Deleted the user ${user}`);
    onChanged();
  }
  return html`<${Confirm} title="Delete the user ${user}?" action="Delete user" typed=${isSelf ? user : undefined} onConfirm=${remove} onClose=${onClose}>
    <p>The user can no longer log in, and its tokens are revoked. Its access control entries stay.</p>
    ${isSelf && html`<${Notice} tone="warning" title="This is your own user">You will be logged out.<//>`}
  <//>`;
}
