// Tables, their order and their pages. On a phone, each row becomes a block with the names of the columns in it.
import { number } from '../lib/format.js';
import { parseOrder, sorted } from '../lib/order.js';
import { store, stored } from '../lib/storage.js';
import { html, useState } from '../vendor/preact.js';
import { Button } from './button.js';
import { Icon } from './icon.js';

/**
 * @template R
 * @typedef {object} Column
 * @property {string} label
 * @property {(row: R) => Children} cell
 * @property {((row: R) => import('../lib/order.js').SortValue) | string} [sort] the value by which the table sorts; in
 *   a table with `onSort`, the key of the order
 * @property {boolean} [numeric] aligned to the right, and sorted with the largest first
 * @property {boolean} [optional] left out on a phone
 * @property {boolean} [actions] buttons at the end of the row; only screen readers get the label
 * @property {string} [class]
 */

/** @param {Column<any>} column */
function classOf(column) {
  const { numeric, optional, actions } = column;
  return [numeric && 'numeric', optional && 'optional', actions && 'actions', column.class].filter(Boolean).join(' ');
}

/**
 * A click sorts by the column, the second one reverses the order, and the third restores the list's own order.
 * @param {{column: Column<any>, order: string, onSort: (order: string) => void}} props
 */
function Header({ column, order, onSort }) {
  const { label, sort, numeric, actions } = column;
  if (!sort)
    return html`<th scope="col" class=${classOf(column)}><span class=${actions ? 'sr-only' : ''}>${label}</span></th>`;
  const key = typeof sort === 'string' ? sort : label;
  const cycle = numeric ? [`-${key}`, key, ''] : [key, `-${key}`, ''];
  const direction = order === key ? 'ascending' : order === `-${key}` ? 'descending' : undefined;
  const next = cycle[direction ? cycle.indexOf(order) + 1 : 0];
  return html`<th scope="col" class=${classOf(column)} aria-sort=${direction}>
    <button type="button" class="sort" onClick=${() => onSort(next)}>${label}<${Icon} name="down" size=${10} /></button>
  </th>`;
}

/**
 * With `href`, the first cell is a link, and a click anywhere in the row follows it. With `pageSize`, the table pages
 * its rows itself; for pages from the node, put a `Pager` below it. Columns that are false are left out.
 *
 * The table sorts its rows itself, and the browser remembers the order. If `rows` is only one page of a list, the
 * caller must sort: it passes `order` and `onSort`.
 * @template R
 * @param {{label: string, columns: (Column<R> | false)[], rows: R[], rowKey?: (row: R) => string | number,
 *   href?: (row: R) => string, pageSize?: number, empty?: Children, order?: string,
 *   onSort?: (order: string) => void}} props
 */
export function Table({ label, columns: all, rows: given, rowKey, href, pageSize, empty, order, onSort }) {
  const columns = /** @type {Column<R>[]} */ (all.filter(Boolean));
  const storedName = `order:${label}:${columns[0].label}`;
  const [ownOrder, setOwnOrder] = useState(() => stored(storedName) ?? '');
  const [wanted, setOffset] = useState(0);
  if (given.length === 0 && empty) return empty;
  const { key, descending } = parseOrder(ownOrder);
  const valueOf = columns.find((column) => column.label === key)?.sort;
  const rows = typeof valueOf === 'function' ? sorted(given, valueOf, descending) : given;
  /** @param {string} next */
  function sortHere(next) {
    store(storedName, next || null);
    setOwnOrder(next);
    setOffset(0);
  }
  const offset = wanted < rows.length ? wanted : 0;
  /** @param {MouseEvent & {target: Element, currentTarget: Element}} event */
  function follow({ target, currentTarget }) {
    if (target.closest('a, button, input, label, dialog') || getSelection()?.toString()) return;
    currentTarget.querySelector('a')?.click();
  }
  /** @param {R} row */
  const cells = (row) =>
    columns.map(
      (column, at) =>
        html`<td class=${classOf(column)} data-label=${column.label}>
          ${href && at === 0 ? html`<a class="row-link" href=${href(row)}>${column.cell(row)}</a>` : column.cell(row)}
        </td>`,
    );
  return html`<div class="table-scroll" role="group" aria-label=${label} tabindex=${href ? undefined : 0}>
      <table class="table ${href ? 'linked' : ''}" aria-label=${label}>
        <thead>
          <tr>
            ${columns.map((column) => html`<${Header} key=${column.label} column=${column} order=${order ?? ownOrder} onSort=${onSort ?? sortHere} />`)}
          </tr>
        </thead>
        <tbody>
          ${(pageSize ? rows.slice(offset, offset + pageSize) : rows).map(
            (row) => html`<tr key=${rowKey?.(row)} onClick=${href && follow}>${cells(row)}</tr>`,
          )}
        </tbody>
      </table>
    </div>
    ${pageSize && html`<${Pager} offset=${offset} size=${pageSize} total=${rows.length} onChange=${setOffset} />`}`;
}

/** Shows nothing if one page has all. @param {{offset: number, size: number, total: number, onChange: (offset: number) => void}} props */
export function Pager({ offset, size, total, onChange }) {
  if (offset === 0 && total <= size) return null;
  const end = Math.min(offset + size, total);
  return html`<div class="pager">
    <span class="muted small">${number(Math.min(offset + 1, end))}–${number(end)} of ${number(total)}</span>
    <${Button} small icon="left" label="Previous page" disabled=${offset === 0} onClick=${() => onChange(Math.max(offset - size, 0))} />
    <${Button} small icon="right" label="Next page" disabled=${end >= total} onClick=${() => onChange(end)} />
  </div>`;
}
