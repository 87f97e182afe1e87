// Tables and their pages. On a phone, each row becomes a block with the names of the columns in it.
import { number } from '../lib/format.js';
import { html, useState } from '../vendor/preact.js';
import { Button } from './button.js';

/**
 * @template R
 * @typedef {object} Column
 * @property {string} label
 * @property {(row: R) => Children} cell
 * @property {boolean} [numeric] aligned to the right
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
 * With `href`, the first cell is a link, and a click anywhere in the row follows it. With `pageSize`, the table pages
 * its rows itself; for pages from the node, put a `Pager` below it. Columns that are false are left out.
 * @template R
 * @param {{label: string, columns: (Column<R> | false)[], rows: R[], rowKey?: (row: R) => string | number,
 *   href?: (row: R) => string, pageSize?: number, empty?: Children}} props
 */
export function Table({ label, columns: all, rows, rowKey, href, pageSize, empty }) {
  const [wanted, setOffset] = useState(0);
  if (rows.length === 0 && empty) return empty;
  const columns = /** @type {Column<R>[]} */ (all.filter(Boolean));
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
            ${columns.map(
              (column) =>
                html`<th scope="col" class=${classOf(column)}>
                  <span class=${column.actions ? 'sr-only' : ''}>${column.label}</span>
                </th>`,
            )}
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
