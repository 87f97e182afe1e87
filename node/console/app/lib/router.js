// Addresses after `#`: reads them, builds them, and loads their views.
import { importView, ROUTES } from '../routes.js';
import { useEffect } from '../vendor/preact.js';
import { Store } from './store.js';

export const address = new Store(location.hash);

/** The question to ask before the user leaves the view. @type {string | null} */
let leaveQuestion = null;

addEventListener('hashchange', () => {
  const isLeaving = parse(location.hash).route !== parse(address.value).route;
  if (isLeaving && leaveQuestion && !confirm(leaveQuestion)) history.pushState(null, '', address.value);
  else address.set(location.hash);
});

/** Asks before the user leaves the view or closes the tab. @param {string | null} question null asks nothing */
export function useLeaveWarning(question) {
  useEffect(() => {
    if (!question) return;
    const warn = (/** @type {Event} */ event) => event.preventDefault();
    leaveQuestion = question;
    addEventListener('beforeunload', warn);
    return () => {
      leaveQuestion = null;
      removeEventListener('beforeunload', warn);
    };
  }, [question]);
}

/** Returns an address: `href('topics', name, 'settings')`. @param {(string | number)[]} segments */
export const href = (...segments) => `#/${segments.map(encodeURIComponent).join('/')}`;

/** Appends the parameters that are not empty. @param {string} hash @param {ApiParameters} parameters */
export function withQuery(hash, parameters) {
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(parameters)) {
    if (value != null && value !== '' && value !== false) query.set(name, String(value));
  }
  return query.size > 0 ? `${hash}?${query}` : hash;
}

/** Shows another view, without a warning about unsaved text. @param {string} hash */
export function navigate(hash, { replace = false } = {}) {
  history[replace ? 'replaceState' : 'pushState'](null, '', hash);
  address.set(location.hash);
}

/** Changes parameters of the current address, without an entry in the history. @param {ApiParameters} changes */
export function setQuery(changes) {
  const path = location.hash.split('?')[0] || '#/';
  navigate(withQuery(path, { ...parse(location.hash).query, ...changes }), { replace: true });
}

/** @param {string} segment */
function decode(segment) {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}

/** @param {string} hash */
export function parse(hash) {
  const [path, ...search] = hash.replace(/^#\/?/, '').split('?');
  const segments = path.replace(/\/$/, '').split('/');
  const matches = (/** @type {string[]} */ parts) =>
    parts.length === segments.length && parts.every((part, at) => part[0] === ':' || part === segments[at]);
  const route =
    ROUTES.find((route) => route.path === segments.join('/') && !route.path.includes(':')) ??
    ROUTES.find((route) => matches(route.path.split('/')));
  /** @type {Record<string, string>} */
  const params = {};
  route?.path.split('/').forEach((part, at) => {
    if (part[0] === ':') params[part.slice(1)] = decode(segments[at]);
  });
  const query = Object.fromEntries(new URLSearchParams(search.join('?')));
  return { route, section: segments[0], params, query };
}

/** @type {Map<string, Promise<unknown>>} */
const stylesheets = new Map();

/** Loads views/SUBJECT/SUBJECT.css once. @param {string} subject */
export function loadStyles(subject) {
  const load = () =>
    new Promise((onload, reject) => {
      const link = document.createElement('link');
      const onerror = () => {
        stylesheets.delete(subject);
        link.remove();
        reject(new Error(`${link.href} could not be loaded`));
      };
      const href = `views/${subject}/${subject}.css`;
      document.head.append(Object.assign(link, { rel: 'stylesheet', href, onload, onerror }));
    });
  if (!stylesheets.has(subject)) stylesheets.set(subject, load());
  return stylesheets.get(subject);
}

/**
 * @param {string} view @param {string[]} styles
 * @returns {Promise<import('preact').ComponentType<ViewProps>>}
 */
export async function loadView(view, styles) {
  const [module] = await Promise.all([importView(view), ...styles.map(loadStyles)]);
  return module.default;
}
