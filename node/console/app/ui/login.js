// The login. It covers the view, which stays as it is, so an expired login loses no unsaved text.
import { useAction } from '../lib/load.js';
import { logIn } from '../lib/session.js';
import { html, useState } from '../vendor/preact.js';
import { Button } from './button.js';
import { useModal } from './dialog.js';
import { Input } from './form.js';
import { Logo } from './icon.js';
import { ErrorNotice } from './states.js';

/** @param {{session: Api<'Session'>}} props */
export function Login({ session }) {
  const element = useModal();
  const [user, setUser] = useState(session.user ?? '');
  const [password, setPassword] = useState('');
  const { run, busy, error } = useAction(logIn);
  /** @param {Event} event */
  function submit(event) {
    event.preventDefault();
    run(user.trim(), password);
  }
  const form = html`<p class="muted">
      ${session.user ? 'Your login has expired. Log in again to continue where you were.' : 'Enter a user of this cluster and its password.'}
    </p>
    <${Input} label="User" name="user" autocomplete="username" required autofocus=${!session.user} value=${user} onChange=${setUser} />
    <${Input}
      label="Password"
      type="password"
      autocomplete="current-password"
      required
      autofocus=${Boolean(session.user)}
      value=${password}
      onChange=${setPassword}
    />
    <${ErrorNotice} error=${error} />
    <${Button} type="submit" kind="primary" busy=${busy}>Log in<//>`;
  // Escape closes a dialog, but there is nothing to go back to.
  return html`<dialog class="login" ref=${element} aria-labelledby="login-title" closedby="none" onClose=${() => element.current?.showModal()}>
    <form class="stack" onSubmit=${submit}>
      <${Logo} size=${40} />
      <h1 id="login-title">Log in to Millstream</h1>
      ${form}
    </form>
  </dialog>`;
}
