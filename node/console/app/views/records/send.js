// Sends a new record, a changed copy of one, or the records of a file.
import { post } from '../../lib/api.js';
import { count } from '../../lib/format.js';
import { useLoad } from '../../lib/load.js';
import { session } from '../../lib/session.js';
import { Checkbox, Dialog, Field, Segmented, Select, toast } from '../../ui.js';
import { html, useState } from '../../vendor/preact.js';
import { schemasOf } from '../schemas/registry.js';
import { DraftForm, draftOf, recordOf } from './draft.js';

const SOURCES = [
  ['record', 'One record'],
  ['file', 'A file'],
];

/** Lets the node decide. It knows that a topic has no schema even while the registry is down. */
const OF_TOPIC = { id: 0 };

/** @param {Api<'Topic'> | undefined} topic */
export const maySend = (topic) => !session.value?.worker && topic?.kind === 'topic' && topic.allowed.includes('WRITE');

/**
 * @param {{name: string, partitions: number, record?: Api<'TopicRecord'>, onClose: () => void, onSent?: () => void}} props
 */
export function SendDialog({ name, partitions, record, onClose, onSent }) {
  const [original] = useState(() => draftOf(record));
  const [draft, setDraft] = useState(original);
  const [source, setSource] = useState('record');
  const [file, setFile] = useState(/** @type {File | undefined} */ (undefined));
  const [isExport, setExport] = useState(false);
  const [encodesFile, setEncodesFile] = useState(true);
  const schemas = useLoad((signal) => schemasOf(name, signal), [name]).data;
  const [chosen, choose] = useState(/** @type {string | null} */ (null));
  // A copy goes to the partition of its original, unless it has another key.
  const partition = chosen ?? (record && draft.key === original.key ? String(record.partition) : '');

  async function send() {
    const format = source === 'record' || isExport ? 'records' : 'values';
    const known = { key: schemas?.key ?? OF_TOPIC, value: schemas?.value ?? OF_TOPIC };
    const body = source === 'record' ? new Blob([JSON.stringify(recordOf(draft, known))]) : file;
    const parameters = { name, format, partition: partition || null, raw: (source === 'file' && !encodesFile) || null };
    const { records, dropped } = await post('/v1/topics/{name}/records', parameters, body);
    const [first] = records;
    const sent = `Sent ${count(records.length, 'record')}`;
    if (dropped) toast(`${sent}, but the topic's ingest has left out ${dropped}`, 'warning');
    else toast(records.length === 1 ? `Sent to partition ${first.partition} at offset ${first.offset}` : sent);
    onSent?.();
  }
  /** @param {{currentTarget: HTMLInputElement}} event */
  const pick = ({ currentTarget }) => setFile(currentTarget.files?.[0]);
  const options = Array.from({ length: partitions }, (_, at) => String(at));

  return html`<${Dialog}
    wide
    title=${record ? `Resend to ${name}` : `Send to ${name}`}
    action="Send"
    disabled=${source === 'file' && !file}
    onSubmit=${send}
    onClose=${onClose}
  >
    ${
      record
        ? html`<p class="muted">This sends a new record with the present time. The original stays in the topic.</p>`
        : html`<div><${Segmented} label="Source" value=${source} options=${SOURCES} onChange=${setSource} /></div>`
    }
    ${
      source === 'record'
        ? html`<${DraftForm} draft=${draft} schemas=${schemas} onChange=${setDraft} />`
        : html`<${Field} label="JSON or JSON lines" hint="Each document becomes the value of a record. At most 8 MiB.">
              ${(/** @type {object} */ attributes) => html`<input type="file" onChange=${pick} ...${attributes} />`}
            <//>
            <${Checkbox} label="The file is an export, with keys, headers, times and partitions" checked=${isExport} onChange=${setExport} />
            ${schemas?.value && !isExport && html`<${Checkbox} label="Encode the values with schema ${schemas.value.id}" checked=${encodesFile} onChange=${setEncodesFile} />`}`
    }
    ${
      partitions > 1 &&
      html`<div class="row">
        <${Select} label="Partition" value=${partition} options=${[['', 'Automatic'], ...options]} onChange=${choose} />
      </div>`
    }
  <//>`;
}
