// Shows a record: JSON as a tree, text as it is, and other bytes in hex. Its styles are in views/records/records.css.
import { bytes as formatBytes, count } from '../lib/format.js';
import { bytesOf, download, hexDump, hexOf, payloadOf, visible } from '../lib/payload.js';
import { href } from '../lib/router.js';
import { session } from '../lib/session.js';
import { html, useMemo, useState } from '../vendor/preact.js';
import { Button, CopyButton, Segmented } from './button.js';
import { Facts } from './card.js';
import { highlighted, isJson, JsonTree } from './json-tree.js';

/** @typedef {import('../lib/payload.js').Payload} Payload */
/** @typedef {import('../lib/payload.js').KeyAndValue} KeyAndValue */
/** @typedef {KeyAndValue & {headers?: KeyAndValue[]}} AnyRecord */

/** The parts that are shown before the user asks for more. */
const PREVIEW_CHARACTERS = 240;
const TEXT_CHARACTERS = 8192;
const HEX_BYTES = 512;
const HEADERS = 20;

/** The beginning of a payload, without line breaks. @param {{payload: Payload, length?: number}} props */
export function Preview({ payload, length = PREVIEW_CHARACTERS }) {
  if (payload === null) return html`<i class="muted">null</i>`;
  if (payload.length === 0) return html`<i class="muted">empty</i>`;
  if (typeof payload !== 'string') {
    const head = payload.subarray(0, length / 3);
    return html`<span class="payload-tag">hex</span>${hexOf(head)}${head.length < payload.length && '…'}`;
  }
  const head = visible(payload.slice(0, length).replace(/\s*\n\s*/g, ' '));
  return html`${/^\s*[[{]/.test(head) ? highlighted(head) : head}${payload.length > length && '…'}`;
}

/** @param {{payload: NonNullable<Payload>, isHex: boolean}} props */
function Plain({ payload, isHex }) {
  const [shown, setShown] = useState(isHex ? HEX_BYTES : TEXT_CHARACTERS);
  const all = isHex ? bytesOf(payload) : payload;
  const width = matchMedia('(max-width: 720px)').matches ? 8 : 16;
  const text = typeof all === 'string' ? visible(all.slice(0, shown)) : hexDump(all.subarray(0, shown), width);
  return html`<pre class="code-block ${isHex ? 'hex' : ''}">${text}</pre>
    ${
      all.length > shown &&
      html`<div class="row">
        <${Button} small onClick=${() => setShown(shown * 4)}>Show more<//>
        <span class="muted small">${count(all.length - shown, isHex ? 'more byte' : 'more character')}</span>
      </div>`
    }`;
}

/** @param {{decoded: Api<'Decoded'>}} props */
function SchemaLink({ decoded: { schema_id: id, message, error } }) {
  const name = `Schema ${id}`;
  return html`<p class="small muted">
    ${session.value?.worker ? name : html`<a href=${href('schemas', 'ids', id)}>${name}</a>`}${message && `, message ${message}`}
    ${error && html`<span class="text-warning">: ${error}</span>`}
  </p>`;
}

/**
 * A whole payload, in the form that the user chooses. With `decoded`, its first form is the decoded JSON.
 * @param {{label: string, payload: Payload, decoded?: Api<'Decoded'> | null}} props
 */
export function PayloadView({ label, payload, decoded }) {
  const json = decoded?.json;
  const [chosen, choose] = useState('');
  const { forms, size, isWhole } = useMemo(() => {
    const isText = typeof payload === 'string';
    const forms = [...(json || (isText && isJson(payload)) ? ['JSON'] : []), ...(isText ? ['Text'] : []), 'Hex'];
    // A list has only the beginning of large JSON.
    return { forms, isWhole: !json || isJson(json), size: payload === null ? 0 : bytesOf(payload).length };
  }, [payload, json]);
  if (payload === null || size === 0) {
    const note = payload === null ? 'null (a tombstone)' : 'empty (0 bytes)';
    return html`<div class="payload" role="group" aria-label=${label}>
      <div class="row payload-header"><b>${label}</b></div>
      <p class="code-block mono"><i class="muted">${payload === null && label !== 'Value' ? 'null' : note}</i></p>
    </div>`;
  }
  const form = forms.includes(chosen) ? chosen : forms[0];
  const name = label.toLowerCase();
  const content = json && form === 'JSON' ? json : payload;
  const extension = decoded && content === payload ? 'bin' : ({ JSON: 'json', Text: 'txt' }[forms[0]] ?? 'bin');
  const save = () => download(`${name}.${extension}`, new Blob([content]));
  return html`<div class="payload" role="group" aria-label=${label}>
    <div class="row payload-header">
      <b>${label}</b><span class="muted small grow">${formatBytes(size)}${forms.length === 1 && ', not UTF-8'}</span>
      ${
        forms.length > 1 &&
        html`<${Segmented} label="Form of the ${name}" value=${form} options=${forms.map((of) => [of, of])} onChange=${choose} />`
      }
      <${CopyButton} label="Copy the ${name}" text=${() => (typeof content === 'string' ? content : hexOf(content))} />
      <${Button} kind="ghost" small icon="download" label="Download the ${name}" onClick=${save} />
    </div>
    ${form === 'JSON' && isWhole ? html`<${JsonTree} text=${content} />` : html`<${Plain} key=${form} payload=${content} isHex=${form === 'Hex'} />`}
    ${decoded && html`<${SchemaLink} decoded=${decoded} />`}
  </div>`;
}

/** A key or a header: in a line if it is short. @param {Parameters<typeof PayloadView>[0]} props */
function Short({ label, payload, decoded }) {
  const isLong = payload !== null && (payload.length > 80 || (typeof payload === 'string' && payload.includes('\n')));
  const [isOpen, setOpen] = useState(false);
  if (isOpen) return html`<${PayloadView} label=${label} payload=${payload} decoded=${decoded} />`;
  return html`<span class="mono"><${Preview} payload=${decoded?.json ?? payload} /></span>
    ${(isLong || decoded) && html`<button type="button" class="json-more" onClick=${() => setOpen(true)}>Show all</button>`}
    ${decoded && html`<${SchemaLink} decoded=${decoded} />`}`;
}

/** @param {{record: AnyRecord, facts?: [string, Children][]}} props `facts` are shown before the key */
export function RecordView({ record, facts = [] }) {
  const [shown, setShown] = useState(HEADERS);
  const value = useMemo(() => payloadOf(record, 'value'), [record]);
  const { headers = [] } = record;
  const key = html`<${Short} label="Key" payload=${payloadOf(record, 'key')} decoded=${record.key_decoded} />`;
  return html`<div class="record">
    <div class="record-parts">
      <${PayloadView} label="Value" payload=${value} decoded=${record.value_decoded} />
      <div class="stack tight record-facts">
        <${Facts} items=${[...facts, ['Key', key], ['Headers', headers.length || html`<span class="muted">none</span>`]]} />
        ${
          headers.length > 0 &&
          html`<dl class="facts record-headers">
            ${headers.slice(0, shown).map(
              (header) =>
                html`<dt class="mono"><${Preview} payload=${payloadOf(header, 'key')} /></dt>
                  <dd><${Short} label="Header" payload=${payloadOf(header, 'value')} /></dd>`,
            )}
          </dl>`
        }
        ${headers.length > shown && html`<div><${Button} small onClick=${() => setShown(shown * 5)}>Show more headers<//></div>`}
      </div>
    </div>
  </div>`;
}
