// Fields of JSON values as columns of the record list, and the dialog that chooses them. The address has the choice.
import { readableOf, visible } from '../../lib/payload.js';
import { setQuery } from '../../lib/router.js';
import { Button, Checkbox, Dialog, Input } from '../../ui.js';
import { highlighted } from '../../ui/json-tree.js';
import { html, useMemo, useState } from '../../vendor/preact.js';
import { fieldAt, fieldsOf, pathOf } from './fields.js';

/** @typedef {{rows: import('./streams.js').Row[], columns: string[]}} Choice */

const COLUMNS_MAX = 8;
const OFFERED_MAX = 200;
const CELL_CHARACTERS = 200;

/** Reads the parameter `columns`: paths with commas between them. */
export function columnsOf(parameter = '') {
  const paths = parameter.split(',').map((path) => path.replace(/%2[5C]/g, decodeURIComponent));
  return [...new Set(paths)].filter(Boolean).slice(0, COLUMNS_MAX);
}

/** @param {string[]} paths */
const setColumns = (paths) =>
  setQuery({ columns: paths.map((path) => path.replace(/[%,]/g, encodeURIComponent)).join() });

/** @param {Api<'TopicRecord'>} record */
function fieldsOfValue(record) {
  const value = readableOf(record, 'value');
  return fieldsOf(typeof value === 'string' ? value : '', Boolean(record.cut));
}

/** A value without fields is shown as the children. @param {{record: Api<'TopicRecord'>, columns: string[], children: Children}} props */
export function FieldCells({ record, columns, children }) {
  const fields = useMemo(() => fieldsOfValue(record), [record]);
  if (fields.size === 0) return children;
  /** @param {string} path */
  function cell(path) {
    const json = fieldAt(fields, path);
    const content =
      json === undefined
        ? html`<i class="muted">${record.cut ? 'open to see' : 'missing'}</i>`
        : [highlighted(visible(json.slice(0, CELL_CHARACTERS))), json.length > CELL_CHARACTERS && '…'];
    return html`<span class=${/^[-\d]/.test(json ?? '') ? 'records-number' : ''}>
      <span class="sr-only muted">${visible(path)}: </span><span class="records-field">${content}</span>
    </span>`;
  }
  return html`<span class="records-value records-fields mono">${columns.map(cell)}</span>`;
}

/** @param {{columns: string[]}} props */
export function FieldNames({ columns }) {
  return html`<span class="records-fields">${columns.map((path) => html`<span title=${path}>${visible(path)}</span>`)}</span>`;
}

/** @param {Choice} props */
export function ChooseColumns(props) {
  const [isOpen, setOpen] = useState(false);
  return html`<${Button} small icon="table" onClick=${() => setOpen(true)}>Columns<//>
    ${isOpen && html`<${ColumnsDialog} ...${props} onClose=${() => setOpen(false)} />`}`;
}

/** Returns the chosen paths and those in the records. Of an array, it offers only the first item. @param {Choice} choice */
function offeredPaths({ rows, columns }) {
  const pointers = rows.flatMap((row) => ('record' in row ? [...fieldsOfValue(row.record).keys()] : []));
  const paths = [...new Set(pointers)].filter((pointer) => !/\/[1-9]\d*(\/|$)/.test(pointer)).map(pathOf);
  return [...new Set([...columns, ...paths])].slice(0, OFFERED_MAX).sort();
}

/** @param {Choice & {onClose: () => void}} props */
function ColumnsDialog({ rows, columns, onClose }) {
  // Live records must not move the check boxes.
  const [offered] = useState(() => offeredPaths({ rows, columns }));
  const [checked, setChecked] = useState(columns);
  const [typed, setTyped] = useState('');
  const chosen = [...new Set([...checked, typed.trim()])].filter(Boolean);
  const isTooMany = chosen.length > COLUMNS_MAX;
  /** @param {string} path */
  const box = (path) => html`<${Checkbox}
    label=${visible(path)}
    checked=${checked.includes(path)}
    onChange=${(/** @type {boolean} */ isOn) => setChecked(isOn ? [...checked, path] : checked.filter((other) => other !== path))}
  />`;
  return html`<${Dialog} title="Show fields as columns" action="Show" disabled=${isTooMany} onSubmit=${async () => setColumns(chosen)} onClose=${onClose}>
    <p class="muted">${offered.length > 0 ? 'If you choose no field, the list shows whole values.' : 'The listed records have no JSON fields.'}</p>
    <div class="records-choices" role="group" aria-label="Fields">${offered.map(box)}</div>
    <${Input}
      label="Another field"
      mono
      hint="A path such as items.1.sku, or a JSON Pointer."
      error=${isTooMany && `Choose at most ${COLUMNS_MAX} fields.`}
      value=${typed}
      onChange=${setTyped}
    />
  <//>`;
}
