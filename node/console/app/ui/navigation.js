// The navigation: a column at the side, and on a phone a bar at the top and one at the bottom.
import { href } from '../lib/router.js';
import { draftedPipelines, logOut } from '../lib/session.js';
import { useStore } from '../lib/store.js';
import { switchTheme, theme } from '../lib/theme.js';
import { html } from '../vendor/preact.js';
import { Button } from './button.js';
import { Confirm, showDialog } from './dialog.js';
import { Icon, Logo } from './icon.js';

/** Returns the sections that the user may see. @param {Api<'Session'>} session */
export function sectionsOf({ may, worker }) {
  return [
    { id: '', label: 'Overview', icon: 'overview', shown: may.describe_pipelines },
    { id: 'pipelines', label: 'Pipelines', icon: 'pipeline', shown: may.describe_pipelines },
    { id: 'topics', label: 'Topics', icon: 'topic', shown: true },
    { id: 'sql', label: 'SQL', icon: 'table', shown: true },
    { id: 'schemas', label: 'Schemas', icon: 'code', shown: !worker },
    { id: 'dead-letters', label: 'Dead letters', icon: 'dead-letter', shown: may.describe_pipelines },
    { id: 'groups', label: 'Groups', icon: 'group', shown: true },
    { id: 'cluster', label: 'Cluster', icon: 'cluster', shown: may.describe_cluster && !worker },
  ].filter((section) => section.shown);
}

function askToLogOut() {
  const names = draftedPipelines().map((name) => name || 'a new pipeline');
  if (names.length === 0) return logOut();
  return showDialog(
    (
      close,
    ) => html`<${Confirm} title="Log out and discard your changes?" action="Discard and log out" onConfirm=${logOut} onClose=${close}>
      <p>You have not applied your text of <b>${names.join(', ')}</b>. Logging out removes it from this browser.</p>
    <//>`,
  );
}

/** @param {{session: Api<'Session'>, section: string}} props */
export function Navigation({ session, section }) {
  const isDark = useStore(theme) === 'dark';
  const node = `${session.worker ? 'Worker' : `Broker ${session.node_id}`} · ${session.version}`;
  return html`<header class="sidebar">
    <a class="brand" href="#/"><${Logo} size=${24} />Millstream</a>
    <nav aria-label="Main">
      ${sectionsOf(session).map(
        ({ id, label, icon }) =>
          html`<a href=${href(id)} aria-current=${id === section && 'page'}><${Icon} name=${icon} />${label}</a>`,
      )}
    </nav>
    <div class="account">
      <div>
        ${session.user && html`<div class="truncate" title=${session.user}>${session.user}</div>`}
        <div class="account-node muted small truncate">${node}</div>
      </div>
      <${Button}
        kind="ghost"
        small
        icon=${isDark ? 'sun' : 'moon'}
        label=${isDark ? 'Switch to light' : 'Switch to dark'}
        onClick=${switchTheme}
      />
      ${session.login === 'password' && html`<${Button} kind="ghost" small icon="log-out" label="Log out" onClick=${askToLogOut} />`}
    </div>
  </header>`;
}
