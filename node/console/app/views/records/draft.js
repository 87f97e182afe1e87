// The form in which a record is written or changed. Bytes that the user does not touch stay as they are.
import { bytes } from '../../lib/format.js';
import { bytesOf, fieldOf, hexOf, parseHex, payloadOf, textOf } from '../../lib/payload.js';
import { Button, Checkbox, Input, Select, TextArea, toast } from '../../ui.js';
import { isJson } from '../../ui/json-tree.js';
import { html, useState } from '../../vendor/preact.js';
import { indented } from '../schemas/lines.js';

/**
 * @typedef {object} Field
 * @property {string} form Text, Hex or Null
 * @property {string} text
 * @property {boolean} [hasCrlf]
 * @property {boolean} [encodes] true if the text is JSON that the node encodes, provided that there is a schema
 * @property {{id: number, message?: string | null, text: string, raw: Field}} [original] the decoded field of a record
 */
/** @typedef {import('../schemas/registry.js').TopicSchemas} TopicSchemas */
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

/** @param {import('../../ui/record.js').AnyRecord} [record] @returns {Draft} */
export function draftOf(record) {
  /** @param {NonNullable<typeof record>} of @param {'key' | 'value'} name @returns {Field} */
  function field(of, name, isArea = false) {
    const raw = fieldFor(payloadOf(of, name), isArea);
    const decoded = of[`${name}_decoded`];
    if (!decoded?.json) return { ...raw, encodes: !record || raw.form === 'Null' };
    const text = isArea ? indented(decoded.json) : decoded.json.replace(/[\r\n]/g, ' ');
    return {
      form: 'Text',
      text,
      encodes: true,
      original: { id: decoded.schema_id, message: decoded.message, text, raw },
    };
  }
  const pair = (/** @type {NonNullable<typeof record>} */ of, isArea = false) => ({
    key: field(of, 'key'),
    value: field(of, 'value', isArea),
  });
  return { ...pair(record ?? { value: '' }, true), headers: record?.headers?.map((header) => pair(header)) ?? [] };
}

/** Returns true if the draft can't be sent without knowing the topic's schemas. @param {Draft} draft */
export const needsSchemas = ({ key, value }) =>
  [key, value].some((field) => field.encodes && field.form === 'Text' && !field.original);

/**
 * Returns the record for the API, or throws an error.
 * @param {Draft} draft @param {{key?: {id: number}, value?: {id: number}}} [schemas]
 */
export function recordOf(draft, schemas) {
  /** @param {'key' | 'value'} name @param {Field} field @param {{id: number}} [latest] @returns {object} */
  function part(name, field, latest) {
    const { original, text } = field;
    const schema = field.encodes && field.form === 'Text' && (original ?? latest);
    if (schema && text === original?.text) return part(name, original.raw);
    if (schema) return { [name]: text, [`${name}_schema_id`]: schema.id, [`${name}_message`]: original?.message };
    const payload = payloadFor(field);
    if (payload === undefined) throw new Error('a field in hex needs two digits for each byte');
    return fieldOf(name, payload);
  }
  const headers = draft.headers.map(({ key, value }) => ({ ...part('key', key), ...part('value', value) }));
  return { ...part('key', draft.key, schemas?.key), ...part('value', draft.value, schemas?.value), headers };
}

/**
 * @param {{label: string, field: Field, onChange: (field: Field) => void, isArea?: boolean, hideLabel?: boolean,
 *   mayBeNull?: boolean, isEncoded?: boolean}} props
 */
function FieldInput({ label, field, onChange, isArea = false, hideLabel, mayBeNull = true, isEncoded }) {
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
  const isBrokenJson =
    isArea && !isEncoded && field.form === 'Text' && /^\s*[[{]/.test(field.text) && !isJson(field.text);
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

/**
 * A key or a value, which may have a schema: that of the original record, or the latest one of the topic.
 * @param {{label: string, field: Field, latest?: {id: number}, onChange: (field: Field) => void, isArea?: boolean}} props
 */
function PartInput({ label, field, latest, onChange, isArea }) {
  const { original } = field;
  const schema = original ?? latest;
  const isEncoded = Boolean(schema && field.encodes && field.form !== 'Hex');
  const isUntouched = original && [original.text, original.raw.text].includes(field.text);
  /** @param {boolean} encodes */
  function toggle(encodes) {
    const other = !isUntouched ? field : encodes ? { form: 'Text', text: original.text } : original.raw;
    onChange({ ...other, form: encodes && other.form === 'Hex' ? 'Text' : other.form, original, encodes });
  }
  /** @param {Field} to */
  function change(to) {
    const showsBytes = to.form === 'Hex' && isEncoded && isUntouched;
    const bytes = showsBytes && { form: 'Hex', text: hexOf(bytesOf(payloadFor(original.raw) ?? '')) };
    onChange({ ...(bytes || to), original, encodes: field.encodes && to.form !== 'Hex' });
  }
  return html`<${FieldInput} ...${{ label, field, isArea, isEncoded }} onChange=${change} />
    ${schema && html`<${Checkbox} label="Encode the ${label.toLowerCase()} from JSON, with schema ${schema.id}" checked=${isEncoded} onChange=${toggle} />`}`;
}

/** @param {{draft: Draft, schemas?: TopicSchemas, onChange: (draft: Draft) => void}} props */
export function DraftForm({ draft, schemas, onChange }) {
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
  return html`<${PartInput} label="Key" latest=${schemas?.key} field=${draft.key} onChange=${set('key')} />
    <${PartInput} label="Value" latest=${schemas?.value} isArea field=${draft.value} onChange=${set('value')} />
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
