// Parts that the lists of topics and groups share: their pages and order, their cells of links, and silent brokers.
import { sentence } from '../../lib/format.js';
import { setQuery } from '../../lib/router.js';
import { Async, Button, Empty, Notice, Pager } from '../../ui.js';
import { html } from '../../vendor/preact.js';

export const PAGE_SIZE = 50;
export const LIST_POLL_MS = 5000;
/** To sort by a figure, the node has to measure the rows of all pages. */
export const SORTED_POLL_MS = 15_000;
const LINKS_MAX = 2;

/** Returns the parameters for the page that the address names. @param {ViewProps['query']} query */
export function pageOf({ search, offset = '' }) {
  return { search, offset: /^\d{1,9}$/.test(offset) ? Number(offset) : 0, limit: PAGE_SIZE };
}

/** Returns the properties of a table whose order is in the address. @param {ViewProps['query']} query */
export function sortingOf({ sort }) {
  return { order: sort || 'name', onSort: (/** @type {string} */ sort) => setQuery({ sort, offset: null }) };
}

/**
 * Like `Async`, but offers another order if the node refuses to sort so many rows.
 * @template T
 * @param {{of: import('../../lib/load.js').Loaded<T>, rows?: number, children: (data: T) => Children}} props
 */
export function SortedList(props) {
  const { error } = props.of;
  if (error?.status !== 422) return html`<${Async} ...${props} />`;
  const byName = html`<${Button} onClick=${() => setQuery({ sort: null, offset: null })}>Sort by name<//>`;
  return html`<${Empty} title="Too many rows to sort" actions=${byName}>${sentence(error.message)}<//>`;
}

/** @param {{offset: number, total: number}} props */
export function AddressPager({ offset, total }) {
  const turn = (/** @type {number} */ to) => {
    setQuery({ offset: to || null });
    scrollTo(0, 0);
  };
  return html`<${Pager} offset=${offset} size=${PAGE_SIZE} total=${total} onChange=${turn} />`;
}

/** For an address whose page is beyond the end of the list. */
export function BeyondEnd() {
  const first = html`<${Button} onClick=${() => setQuery({ offset: null })}>Show the first page<//>`;
  return html`<${Empty} title="This page is empty" actions=${first} />`;
}

/** The first links, and the number of the others. @param {{links: [text: string, href: string][]}} props */
export function FewLinks({ links }) {
  const others = links.slice(LINKS_MAX).map(([text]) => text);
  return [
    links.slice(0, LINKS_MAX).map(([text, to], at) => html`${at > 0 && ', '}<a href=${to}>${text}</a>`),
    others.length > 0 && html` <span class="muted nowrap" title=${others.join(', ')}>and ${others.length} more</span>`,
  ];
}

/** The children say what is missing. @param {{brokers?: number[], children: Children}} props */
export function SilentBrokers({ brokers = [], children }) {
  if (brokers.length === 0) return null;
  const title =
    brokers.length === 1 ? `Broker ${brokers} does not answer` : `Brokers ${brokers.join(', ')} do not answer`;
  return html`<${Notice} tone="warning" title=${title}>${children}<//>`;
}
