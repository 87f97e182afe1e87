// The page of a view: breadcrumbs, title, actions and tabs above the content.
import { href } from '../lib/router.js';
import { html, useEffect } from '../vendor/preact.js';
import { Icon } from './icon.js';

/** @typedef {{id: string, label: Children, href?: string, count?: Children}} Tab */
/** @typedef {{badges?: Children, hint?: Children, actions?: Children, children: Children}} Parts */

/**
 * Tabs with an `href` are links. The others call `onChange`. Tabs that are false are left out.
 * @param {{label: string, tabs: (Tab | false)[], current?: string, onChange?: (id: string) => void}} props
 */
export function Tabs({ label, tabs, current, onChange }) {
  return html`<nav class="tabs" aria-label=${label}>
    ${tabs.map((tab) => {
      if (!tab) return null;
      const content = html`${tab.label}${tab.count != null && html`<span class="tab-count">${tab.count}</span>`}`;
      return tab.href
        ? html`<a href=${tab.href} aria-current=${tab.id === current && 'page'}>${content}</a>`
        : html`<button type="button" aria-current=${tab.id === current} onClick=${() => onChange?.(tab.id)}>${content}</button>`;
    })}
  </nav>`;
}

/**
 * The children are stacked with the usual gap. With `fill`, they get the window's whole width and remaining height.
 * @param {Parts & {title: string, crumbs?: [text: string, href: string][], tabs?: (Tab | false)[], tab?: string,
 *   fill?: boolean}} props
 */
export function Page({ title, crumbs = [], badges, hint, actions, tabs, tab, fill, children }) {
  useEffect(() => void (document.title = `${title} · Millstream`), [title]);
  return html`<div class="page ${fill ? 'fill' : ''}">
    <header class="page-header">
      <div class="page-title">
        <div class="page-name">
          ${
            crumbs.length > 0 &&
            html`<nav class="crumbs" aria-label="Breadcrumbs">
            ${crumbs.map(([text, to]) => html`<a href=${to}>${text}</a><${Icon} name="right" size=${12} />`)}
          </nav>`
          }
          <h1>${title}</h1>
          ${badges}
        </div>
        ${actions && html`<div class="row">${actions}</div>`}
      </div>
      ${hint && html`<p class="page-hint muted">${hint}</p>`}
      ${tabs && html`<${Tabs} label="Sections" tabs=${tabs} current=${tab} />`}
    </header>
    <div class="page-body stack">${children}</div>
  </div>`;
}

/** @param {Parts & {name: string, tab: 'graph' | 'edit' | 'versions' | 'builds', fill?: boolean}} props */
export function PipelinePage({ name, ...rest }) {
  const tabs = [
    { id: 'graph', label: 'Graph', href: href('pipelines', name) },
    { id: 'edit', label: 'Edit', href: href('pipelines', name, 'edit') },
    { id: 'versions', label: 'Versions', href: href('pipelines', name, 'versions') },
    { id: 'builds', label: 'Builds', href: href('pipelines', name, 'builds') },
  ];
  return html`<${Page} title=${name} crumbs=${[['Pipelines', href('pipelines')]]} tabs=${tabs} ...${rest} />`;
}

/** @param {Parts & {name: string, tab: 'records' | 'partitions' | 'settings', fill?: boolean}} props */
export function TopicPage({ name, ...rest }) {
  const tabs = [
    { id: 'records', label: 'Records', href: href('topics', name) },
    { id: 'partitions', label: 'Partitions', href: href('topics', name, 'partitions') },
    { id: 'settings', label: 'Settings', href: href('topics', name, 'settings') },
  ];
  return html`<${Page} title=${name} crumbs=${[['Topics', href('topics')]]} tabs=${tabs} ...${rest} />`;
}
