// The states of a view that has no data to show: empty, loading and failed.
import { ApiError } from '../lib/api.js';
import { sentence } from '../lib/format.js';
import { html } from '../vendor/preact.js';
import { Button } from './button.js';
import { Notice, Prose } from './card.js';
import { Icon } from './icon.js';

/** @param {{icon?: import('./icon.js').IconName, title: string, actions?: Children, children?: Children}} props */
export function Empty({ icon = 'search', title, actions, children }) {
  return html`<div class="empty">
    <span class="empty-icon"><${Icon} name=${icon} size=${20} /></span>
    <p class="empty-title">${title}</p>
    ${children && html`<div class="muted">${children}</div>`}${actions && html`<div class="row">${actions}</div>`}
  </div>`;
}

/** @param {{rows?: number}} props */
export function Loading({ rows = 4 }) {
  return html`<div class="loading" role="status" aria-label="Loading">
    ${Array.from({ length: rows }, () => html`<div />`)}
  </div>`;
}

/** @type {Record<number, [import('./icon.js').IconName, string]>} */
const FAILURES = {
  0: ['clock', 'Waiting for the node'],
  401: ['lock', 'Log in to see this'],
  403: ['lock', 'You may not see this'],
  404: ['search', 'Not found'],
  503: ['clock', 'Waiting for the node'],
};

/** A failure in place of the content. @param {{error: Error, retry?: () => void}} props */
export function ErrorState({ error, retry }) {
  const known = error instanceof ApiError ? FAILURES[error.status] : undefined;
  const [icon, title] = known ?? ['error', 'This could not be loaded'];
  const actions = !known && retry && html`<${Button} icon="refresh" onClick=${() => retry()}>Try again<//>`;
  return html`<${Empty} icon=${icon} title=${title} actions=${actions}><${Prose} text=${sentence(error.message)} /><//>`;
}

/** A failure beside the content, such as that of a form. @param {{error?: Error | null}} props */
export function ErrorNotice({ error }) {
  return error && html`<${Notice} tone="danger" role="alert"><${Prose} text=${sentence(error.message)} /><//>`;
}

/**
 * Shows the data of `useLoad` or `usePoll` through the function that is its child, or the state without data.
 * @template T
 * @param {{of: import('../lib/load.js').Loaded<T>, rows?: number, children: (data: T) => Children}} props
 */
export function Async({ of: { data, error, refresh }, rows, children }) {
  if (data === undefined) {
    return error ? html`<${ErrorState} error=${error} retry=${refresh} />` : html`<${Loading} rows=${rows} />`;
  }
  // The frame reports a node that does not answer, and an expired login.
  const stale =
    error &&
    error.status >= 500 &&
    html`<${Notice} tone="warning" title="This is not up to date"><${Prose} text=${sentence(error.message)} /><//>`;
  return html`${stale}${children(data)}`;
}
