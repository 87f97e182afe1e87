// The dialog that registers a schema: under any subject, or as the next version of the subject that is open.
import { useLoad } from '../../lib/load.js';
import { navigate } from '../../lib/router.js';
import { Button, Dialog, Input, Select, TextArea, toast } from '../../ui.js';
import { html, useId, useState } from '../../vendor/preact.js';
import { FORMATS, read, register, versionOf } from './registry.js';
import { textOf, versionHref } from './text.js';

/** @typedef {{name: string, subject: string, version: string}} Reference an empty version stands for the latest one */

/** @type {Record<string, {schema: string, reference: string}>} */
const EXAMPLES = {
  AVRO: {
    schema: '{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}',
    reference: 'shop.Address',
  },
  PROTOBUF: { schema: 'syntax = "proto3";\nmessage Order { int64 id = 1; }', reference: 'address.proto' },
  JSON: { schema: '{"type": "object", "properties": {"id": {"type": "integer"}}}', reference: 'address.json' },
};

/** @param {Reference} reference */
async function resolved({ name, subject, version }) {
  const number = version ? Number(version) : (await versionOf(subject.trim(), 'latest')).version;
  return { name: name.trim(), subject: subject.trim(), version: number };
}

/** @param {string} subject @param {string[]} subjects */
function hintFor(subject, subjects) {
  if (subjects.includes(subject)) return 'This subject exists. The schema becomes its next version.';
  if (subjects.includes(`${subject}-value`)) return `This creates a new subject. Did you mean ${subject}-value?`;
  return 'The schemas of a topic belong in TOPIC-value and TOPIC-key.';
}

/**
 * With `base`, the form begins with that version, and keeps its subject.
 * @param {{base?: import('./registry.js').Version, onRegistered?: () => void, onClose: () => void}} props
 */
export function RegisterDialog({ base, onRegistered, onClose }) {
  const [typedSubject, setSubject] = useState('');
  const [schemaType, setType] = useState(base?.schemaType ?? 'AVRO');
  const [schema, setSchema] = useState(() => (base ? textOf(base) : ''));
  const [references, setReferences] = useState(
    (base?.references ?? []).map((to) => ({ ...to, version: String(to.version) })),
  );
  /** @type {string[]} */
  const subjects = useLoad((signal) => read('/subjects', {}, signal), []).data ?? [];
  const subject = base?.subject ?? typedSubject.trim();
  async function submit() {
    const body = { schema, schemaType, references: await Promise.all(references.map(resolved)) };
    const { version, id } = await register(subject, body);
    // The registry returns an existing version if that has the same schema.
    toast(`The schema is version ${version} of ${subject}, with the id ${id}`);
    onRegistered?.();
    navigate(versionHref(subject, version));
  }
  const title = base ? `New version of ${subject}` : 'Register a schema';
  const example = EXAMPLES[schemaType];
  return html`<${Dialog} wide title=${title} action="Register" disabled=${!subject || !schema.trim()} onSubmit=${submit} onClose=${onClose}>
    ${!base && html`<${Input} label="Subject" hint=${hintFor(subject, subjects)} value=${typedSubject} onChange=${setSubject} />`}
    <${Select} label="Format" options=${Object.entries(FORMATS)} value=${schemaType} onChange=${setType} />
    <${TextArea} label="Schema" mono rows="10" placeholder=${example.schema} value=${schema} onChange=${setSchema} />
    <${ReferenceFields} references=${references} subjects=${subjects} example=${example.reference} onChange=${setReferences} />
  <//>`;
}

/** @param {{references: Reference[], subjects: string[], example: string, onChange: (references: Reference[]) => void}} props */
function ReferenceFields({ references, subjects, example, onChange }) {
  const list = useId();
  /** @param {Reference} reference @param {number} at */
  function row(reference, at) {
    const field = (/** @type {keyof Reference} */ key) => ({
      value: reference[key],
      onChange: (/** @type {string} */ value) => onChange(references.with(at, { ...reference, [key]: value })),
    });
    return html`<div class="schema-reference" role="group" aria-label="Reference ${at + 1}">
      <${Input} label="Imported as" required placeholder=${example} ...${field('name')} />
      <${Input} label="From subject" required list=${list} ...${field('subject')} />
      <${Input} label="Version" type="number" min="1" max="2147483647" placeholder="Latest" ...${field('version')} />
      <${Button} kind="ghost" icon="trash" label="Remove reference ${at + 1}" onClick=${() => onChange(references.toSpliced(at, 1))} />
    </div>`;
  }
  const add = () => onChange([...references, { name: '', subject: '', version: '' }]);
  return html`${references.map(row)}
    ${references.length > 0 && html`<datalist id=${list}>${subjects.map((name) => html`<option value=${name} />`)}</datalist>`}
    <div class="row"><${Button} small icon="plus" onClick=${add}>Add a reference<//></div>`;
}
