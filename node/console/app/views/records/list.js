// A list of records. A click opens a record in its place.
import { get } from '../../lib/api.js';
import { bytes, dateTime } from '../../lib/format.js';
import { useLoad } from '../../lib/load.js';
import { bytesOf, payloadOf, readableOf } from '../../lib/payload.js';
import { href } from '../../lib/router.js';
import { Async, CopyButton, Icon } from '../../ui.js';
import { Preview } from '../../ui/record.js';
import { html, useMemo } from '../../vendor/preact.js';
import { FieldCells, FieldNames } from './columns.js';

/** @typedef {Api<'TopicRecord'>} TopicRecord */

/** @param {TopicRecord} record */
export const idOf = ({ partition, offset }) => `${partition}/${offset}`;

/** @param {TopicRecord} record */
export const recordHref = ({ topic, partition, offset }) => href('topics', topic, 'records', partition, offset);

/** @param {{record: TopicRecord}} props */
export function CopyLink({ record }) {
  return html`<${CopyButton} icon="link" text=${new URL(recordHref(record), location.href).href}>Copy link<//>`;
}

/** @param {TopicRecord} record @returns {[string, Children][]} */
export function factsOf(record) {
  return [
    ['Time', dateTime(record.timestamp, { millis: true })],
    ['Partition', String(record.partition)],
    ['Offset', html`<a href=${recordHref(record)}>${record.offset}</a>`],
  ];
}

/**
 * Passes the whole record to the function that is its child. It is loaded if the list has only its beginning.
 * @param {{record: TopicRecord, children: (whole: TopicRecord) => Children}} props
 */
export function Whole({ record, children }) {
  const { topic: name, partition, offset, cut } = record;
  /** @param {AbortSignal} signal */
  async function load(signal) {
    const whole = await get('/v1/topics/{name}/records/{partition}/{offset}', { name, partition, offset }, { signal });
    // A dead letter is shown without the headers of its error.
    return { ...whole, headers: whole.headers.slice(0, cut?.headers) };
  }
  const whole = useLoad(cut ? load : null, [name, partition, offset]);
  return cut ? html`<${Async} of=${whole}>${children}<//>` : children(record);
}

/** @param {TopicRecord} record */
function cellsOf(record) {
  const value = payloadOf(record, 'value');
  const size = record.cut?.value_bytes ?? (value === null ? null : bytesOf(value).length);
  return {
    place: html`<span class="records-time">${dateTime(record.timestamp, { millis: true })}</span>
      <span class="records-partition">${record.partition}</span><span class="records-offset">${record.offset}</span>`,
    key: html`<${Preview} payload=${readableOf(record, 'key')} length=${80} />`,
    value: html`<span class="records-value mono"><${Preview} payload=${readableOf(record, 'value')} /></span>`,
    size: html`<span class="records-size">${bytes(size)}</span>`,
  };
}

/** @param {{record: TopicRecord, columns: string[], note?: Children, isOpen: boolean, onToggle: () => void, children: Children}} props */
function Row({ record, columns, note, isOpen, onToggle, children }) {
  const cells = useMemo(() => cellsOf(record), [record]);
  const value =
    columns.length > 0 ? html`<${FieldCells} record=${record} columns=${columns}>${cells.value}<//>` : cells.value;
  return html`<li>
    <button type="button" class="records-row" aria-expanded=${isOpen} onClick=${onToggle}>
      <${Icon} name=${isOpen ? 'down' : 'right'} size=${12} />${cells.place}
      <span class="records-key ${note ? '' : 'mono'}">${note ?? cells.key}</span>${value}${cells.size}
    </button>
    ${isOpen && html`<div class="records-detail stack">${children}</div>`}
  </li>`;
}

/**
 * `open` is the id of the open record. With `note`, that column takes the place of the key. The fields in `columns`
 * take the place of the value.
 * @template {{record: TopicRecord} | {missed: number}} R
 * @param {{label: string, rows: R[], open: string, onOpen: (id: string) => void, detail: (row: R) => Children,
 *   note?: {label: string, cell: (row: R) => Children}, gap?: (missed: number) => Children,
 *   columns?: string[]}} props
 */
export function RecordList({ label, rows, open, onOpen, detail, note, gap, columns = [] }) {
  return html`<div class="records ${note ? 'with-notes' : ''}">
    <div class="records-row records-head" aria-hidden="true">
      <span /><span>Time</span><span class="records-partition">Partition</span>
      <span class="records-offset">Offset</span><span>${note?.label ?? 'Key'}</span>
      ${columns.length > 0 ? html`<${FieldNames} columns=${columns} />` : html`<span>Value</span>`}
      <span class="records-size">Size</span>
    </div>
    <ul aria-label=${label}>
      ${rows.map((row) => {
        if ('missed' in row) return html`<li key=${row} class="records-gap">${gap?.(row.missed)}</li>`;
        const id = idOf(row.record);
        const isOpen = id === open;
        const onToggle = () => onOpen(isOpen ? '' : id);
        return html`<${Row} key=${id} record=${row.record} note=${note?.cell(row)} ...${{ columns, isOpen, onToggle }}>
          ${isOpen && detail(row)}
        <//>`;
      })}
    </ul>
  </div>`;
}
