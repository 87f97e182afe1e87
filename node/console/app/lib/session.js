// The user of this tab: the login, the logout, and what the user may see.
import { ApiError, del, get, loginExpired, post, token } from './api.js';
import { storageKey, store } from './storage.js';
import { Store, useStore } from './store.js';

const LOGIN_LIFETIME_MS = 12 * 60 * 60 * 1000;

/** Null until the node has answered. It outlives an expired login, so that views keep their unsaved text. */
export const session = new Store(/** @type {Api<'Session'> | null} */ (null));
/** The reason why there is no session yet. */
export const sessionError = new Store(/** @type {Error | null} */ (null));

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

/** Revokes the token, and loads the page again, so that nothing of the user's data stays in it. */
export async function logOut() {
  // If the node can't revoke the token, this browser still forgets it.
  await del('/v1/login').catch(() => {});
  setToken(null);
  location.reload();
}

/** @param {string | null} text */
function setToken(text) {
  store('token', text);
  token.set(text);
}

// A login or a logout in another tab applies to this one, too.
addEventListener('storage', (event) => {
  if (event.key !== storageKey('token')) return;
  token.set(event.newValue);
  loadSession();
});
