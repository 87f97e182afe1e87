// The user of this tab: the login, the logout, and what the user may see.
import { ApiError, del, get, loginExpired, post, token } from './api.js';
import { storageKey, store, storedNames } from './storage.js';
import { Store, useStore } from './store.js';

const LOGIN_LIFETIME_MS = 12 * 60 * 60 * 1000;

/** Null until the node has answered. It outlives an expired login, so that views keep their unsaved text. */
export const session = new Store(/** @type {Api<'Session'> | null} */ (null));
/** The reason why there is no session yet. */
export const sessionError = new Store(/** @type {Error | null} */ (null));

const logouts = new BroadcastChannel(storageKey('logout'));

/** Returns the session. Views are shown only after it has loaded. */
export const useSession = () => /** @type {Api<'Session'>} */ (useStore(session));

export async function loadSession() {
  try {
    const loaded = await get('/v1/session');
    const isLoggedOut = loaded.login !== 'none' && !loaded.user;
    if (isLoggedOut && session.value?.user) return loginExpired.set(true);
    if (JSON.stringify(loaded) !== JSON.stringify(session.value)) session.set(loaded);
    sessionError.set(null);
    loginExpired.set(false);
  } catch (error) {
    const isStale = error instanceof ApiError && error.status === 401 && token.value !== null;
    if (!isStale || session.value) return sessionError.set(/** @type {Error} */ (error));
    setToken(null);
    await loadSession();
  }
}

/** @param {string} user @param {string} password */
export async function logIn(user, password) {
  const bytes = new TextEncoder().encode(`${user}:${password}`);
  const headers = { authorization: `Basic ${btoa(String.fromCharCode(...bytes))}` };
  setToken((await post('/v1/login', {}, { lifetime_ms: LOGIN_LIFETIME_MS }, { headers })).token);
  await loadSession();
}

/** The name under which the user's unsaved text of a pipeline is stored. It is empty for a new pipeline. */
export const draftName = (pipeline = '') => `draft:${JSON.stringify(session.value?.user ?? null)}:${pipeline}`;

/** The same for the text of the SQL editor. */
export const queryName = () => `sql:${JSON.stringify(session.value?.user ?? null)}`;

/** Returns the pipelines of which the user has unsaved text. */
export const draftedPipelines = () => storedNames(draftName()).map((name) => name.slice(draftName().length));

/** Revokes the token, and removes the user's data from the browser's storage and from all tabs. */
export async function logOut() {
  // If the node can't revoke the token, this browser still forgets it.
  await del('/v1/login').catch(() => {});
  draftedPipelines().forEach((pipeline) => store(draftName(pipeline), null));
  store(queryName(), null);
  setToken(null);
  logouts.postMessage(null);
  forget();
}

/** The views go first, because their warning about unsaved text could stop the reload. */
function forget() {
  session.set(null);
  setTimeout(() => location.reload());
}

/** @param {string | null} text */
function setToken(text) {
  store('token', text);
  token.set(text);
}

// A login or a logout in another tab applies to this one, too.
logouts.addEventListener('message', forget);
addEventListener('storage', (event) => {
  if (event.key !== storageKey('token')) return;
  token.set(event.newValue);
  loadSession();
});

loadSession();
