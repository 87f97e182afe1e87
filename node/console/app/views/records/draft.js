// The form in which a record is written or changed. Bytes that the user does not touch stay as they are.
import { bytes } from '../../lib/format.js';
import { bytesOf, fieldOf, hexOf, parseHex, payloadOf, textOf } from '../../lib/payload.js';
import { Button, Input, Select, TextArea, toast } from '../../ui.js';
import { isJson } from '../../ui/json-tree.js';
import { html, useState } from '../../vendor/preact.js';

/** @typedef {{form: string, text: string, hasCrlf?: boolean}} Field its form is Text, Hex or Null */
/** @typedef {{key: Field, value: Field}} Pair */
/** @typedef {Pair & {headers: Pair[]}} Draft */

/** A larger field would make the page slow, so it is shown only on request. The same holds for more headers. */
const SHOWN_CHARACTERS = 100_000;
const SHOWN_HEADERS = 50;

/**
 * A browser turns each line break of a text area into a line feed, and removes those of a single line. A text that
 * would lose bytes in this way is edited in hex.
 * @param {import('../../lib/payload.js').Payload} payload @param {boolean} isArea @returns {Field}
 */
function fieldFor(payload, isArea) {
  if (payload === null) return { form: 'Null', text: '' };
  if (typeof payload === 'string') {
    if (!(isArea ? /\r/ : /[\r\n]/).test(payload)) return { form: 'Text', text: payload };
    if (isArea && !/\r(?!\n)|(?<!\r)\n/.test(payload)) {
      return { form: 'Text', text: payload.replaceAll('\r\n', '\n'), hasCrlf: true };
    }
  }
  return { form: 'Hex', text: hexOf(bytesOf(payload)) };
}

/** @param {Field} field */
function payloadFor({ form, text, hasCrlf }) {
  if (form === 'Null') return null;
  return form === 'Hex' ? parseHex(text) : hasCrlf ? text.replaceAll('\n', '\r\n') : text;
}

/** @param {import('../../ui/record.js').AnyRecord} record @returns {Draft} */
export function draftOf(record = { value: '' }) {
  const pair = (/** @type {typeof record} */ of, isArea = false) => ({
    key: fieldFor(payloadOf(of, 'key'), false),
    value: fieldFor(payloadOf(of, 'value'), isArea),
  });
  return { ...pair(record, true), headers: record.headers?.map((header) => pair(header)) ?? [] };
}

/** Returns the record for the API, or throws an error. @param {Draft} draft */
export function recordOf(draft) {
  /** @param {Pair} pair */
  function fields(pair) {
    const [key, value] = [payloadFor(pair.key), payloadFor(pair.value)];
    if (key === undefined || value === undefined) throw new Error('a field in hex needs two digits for each byte');
    return { ...fieldOf('key', key), ...fieldOf('value', value) };
  }
  return { ...fields(draft), headers: draft.headers.map(fields) };
}

/**
 * @param {{label: string, field: Field, onChange: (field: Field) => void, isArea?: boolean, hideLabel?: boolean,
 *   mayBeNull?: boolean}} props
 */
function FieldInput({ label, field, onChange, isArea = false, hideLabel, mayBeNull = true }) {
  const [isHidden, setHidden] = useState(field.text.length > SHOWN_CHARACTERS);
  /** @param {string} form */
  function convert(form) {
    if (form === 'Null') return onChange({ form, text: '' });
    const payload = field.form === 'Null' ? '' : payloadFor(field);
    if (payload !== undefined && form === 'Hex') return onChange({ form, text: hexOf(bytesOf(payload ?? '')) });
    const text = payload instanceof Uint8Array ? textOf(payload) : payload;
    const converted = text === undefined ? undefined : fieldFor(text, isArea);
    if (converted?.form !== 'Text') toast('These bytes can be edited only in hex', 'warning');
    onChange(converted ?? { ...field });
  }
  if (isHidden) {
    return html`<div class="row">
      <span class="grow"><b>${label}</b> <span class="muted">stays as it is (${bytes(bytesOf(payloadFor(field) ?? '').length)})</span></span>
      <${Button} small icon="edit" onClick=${() => setHidden(false)}>Edit anyway<//>
    </div>`;
  }
  const isBrokenJson = isArea && field.form === 'Text' && /^\s*[[{]/.test(field.text) && !isJson(field.text);
  return html`<div class="draft-field ${isArea ? 'area' : ''}">
    <${isArea ? TextArea : Input}
      mono
      ...${{ label, hideLabel, ...(isArea && { rows: 9, autofocus: true }) }}
      placeholder=${field.form === 'Null' ? 'null' : hideLabel ? label : 'empty'}
      hint=${isBrokenJson && 'This is not valid JSON. It is sent as it is.'}
      value=${field.text}
      onChange=${(/** @type {string} */ text) => onChange({ ...field, form: field.form === 'Null' ? 'Text' : field.form, text })}
    />
    ${
      (mayBeNull || field.form === 'Hex') &&
      html`<${Select} label="Form of ${label.toLowerCase()}" hideLabel value=${field.form} options=${['Text', 'Hex', ...(mayBeNull ? ['Null'] : [])]} onChange=${convert} />`
    }
  </div>`;
}

/** @param {{draft: Draft, onChange: (draft: Draft) => void}} props */
export function DraftForm({ draft, onChange }) {
  const { headers } = draft;
  const [shown, setShown] = useState(SHOWN_HEADERS);
  const set = (/** @type {keyof Draft} */ name) => (/** @type {unknown} */ to) => onChange({ ...draft, [name]: to });
  /** @param {Pair} header @param {number} at */
  const headerRow = (header, at) => {
    const change = (/** @type {keyof Pair} */ name) => (/** @type {Field} */ to) =>
      set('headers')(headers.with(at, { ...header, [name]: to }));
    return html`<div class="draft-header">
      <${FieldInput} label="Name of header ${at + 1}" hideLabel mayBeNull=${false} field=${header.key} onChange=${change('key')} />
      <${FieldInput} label="Value of header ${at + 1}" hideLabel field=${header.value} onChange=${change('value')} />
      <${Button} kind="ghost" icon="close" label="Remove header ${at + 1}" onClick=${() => set('headers')(headers.toSpliced(at, 1))} />
    </div>`;
  };
  const empty = { form: 'Text', text: '' };
  return html`<${FieldInput} label="Key" field=${draft.key} onChange=${set('key')} />
    <${FieldInput} label="Value" isArea field=${draft.value} onChange=${set('value')} />
    <div class="stack tight" role="group" aria-label="Headers">
      ${headers.length > 0 && html`<span class="draft-label">Headers</span>`} ${headers.slice(0, shown).map(headerRow)}
      <div class="row">
        ${
          headers.length > shown
            ? html`<${Button} small onClick=${() => setShown(shown * 5)}>Show more headers<//>`
            : html`<${Button} small icon="plus" onClick=${() => set('headers')([...headers, { key: empty, value: empty }])}>Add a header<//>`
        }
      </div>
    </div>`;
}
