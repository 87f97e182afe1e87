// The frame around all views: the navigation, the view of the current address, the login, and the banner about a node
// that does not answer.
import { ApiError, loginExpired, probe, reachable } from '../lib/api.js';
import { useLoad } from '../lib/load.js';
import { address, href, loadView, navigate, parse } from '../lib/router.js';
import { loadSession, session, sessionError } from '../lib/session.js';
import { useStore } from '../lib/store.js';
import { html, useEffect, useErrorBoundary, useLayoutEffect, useState } from '../vendor/preact.js';
import { Button } from './button.js';
import { DetachedDialog } from './dialog.js';
import { Login } from './login.js';
import { Navigation, sectionsOf } from './navigation.js';
import { Page } from './page.js';
import { Empty, ErrorState, Loading } from './states.js';
import { Toasts } from './toast.js';

const RETRY_MS = 2000;

/** @typedef {import('../routes.js').Route} Route */

/** @param {{overview: unknown}} props the view of the route that names no module */
export function Frame({ overview }) {
  const current = useStore(session);
  const error = useStore(sessionError);
  const isExpired = useStore(loginExpired);
  const isReachable = useStore(reachable);
  const { route, section, params, query } = parse(useStore(address));
  // The view loads beside the session.
  const loaded = useView(route, overview);
  useLoad(isReachable ? null : probe, [], { every: RETRY_MS });
  useLoad(!current && error ? loadSession : null, [], { every: RETRY_MS });
  // The user's permissions may have changed meanwhile.
  useEffect(() => void (current && loadSession()), [section]);
  const home = current && sectionsOf(current)[0].id;
  const isLoggedIn = current?.login === 'none' || Boolean(current?.user);
  const isRedirected = isLoggedIn && section === '' && home !== '';
  useEffect(() => void (isRedirected && navigate(href(home ?? ''), { replace: true })), [isRedirected]);

  if (!current) return html`<main class="alone">${error && html`<${NoSession} error=${error} />`}</main>`;
  if (!isLoggedIn) return html`<${Login} session=${current} />`;
  // A view keeps its state as long as the user, the module and the thing that it shows stay the same.
  const key = JSON.stringify([current.user, route?.view, Object.values(params)[0]]);
  return html`<div class="frame">
      <button class="skip button" onClick=${() => document.querySelector('main')?.focus()}>Skip to the content</button>
      <${Navigation} session=${current} section=${section} />
      <main tabindex="-1">
        ${
          !isReachable &&
          html`<div class="offline tone-warning" role="alert">
          <span class="spinner" /><span><strong>The node does not answer.</strong> You see its last data. Trying again…</span>
        </div>`
        }
        ${!isRedirected && html`<${View} key=${key} ...${{ route, loaded, params, query }} />`}
      </main>
    </div>
    ${isExpired && html`<${Login} session=${current} />`}<${DetachedDialog} /><${Toasts} />`;
}

/** @param {{error: Error}} props */
function NoSession({ error }) {
  // A listener with passwords answers without a login, so only one with certificates refuses.
  if (!(error instanceof ApiError && error.status === 401)) return html`<${ErrorState} error=${error} />`;
  return html`<${Empty} icon="lock" title="This node needs a client certificate">
    Import yours into the browser, and load the page again.
  <//>`;
}

/** A browser remembers that a module has failed to load, until the page is loaded again. @param {Error} error */
async function failedView(error) {
  await probe();
  if (reachable.value) return { error };
  return { error: new ApiError(0, 'this view loads as soon as the node answers') };
}

/** @param {Route | undefined} route @param {unknown} overview */
function useView(route, overview) {
  const module = route?.view;
  const [views, setViews] = useState(/** @type {Record<string, {view?: unknown, error?: Error}>} */ ({}));
  useLayoutEffect(() => {
    if (!module) return;
    loadView(module, route.styles)
      .then((view) => ({ view }), failedView)
      .then((loaded) => setViews((others) => ({ ...others, [module]: loaded })));
  }, [route]);
  return module ? (views[module] ?? {}) : { view: overview };
}

/** @param {ViewProps & {route?: Route, loaded: ReturnType<typeof useView>}} props */
function View({ route, loaded, params, query }) {
  const [crash] = useErrorBoundary((error) => reportError(error));
  useEffect(() => void scrollTo(0, 0), []);
  const canLoadAgain = useStore(reachable) && loaded.error instanceof ApiError;
  useEffect(() => void (canLoadAgain && location.reload()), [canLoadAgain]);
  if (!route) {
    const home = html`<${Button} href="#/">Go to the start<//>`;
    return html`<${Page} title="Not found"><${Empty} title="There is no such page" actions=${home} /><//>`;
  }
  const error = crash ?? loaded.error;
  if (error)
    return html`<${Page} title="Not available"><${ErrorState} error=${error} retry=${() => location.reload()} /><//>`;
  return loaded.view ? html`<${loaded.view} params=${params} query=${query} />` : html`<${Loading} />`;
}
