// The dialog that creates a topic.
import { post } from '../../lib/api.js';
import { href, navigate } from '../../lib/router.js';
import { Dialog, Input, Select, TextArea, toast } from '../../ui.js';
import { html, useState } from '../../vendor/preact.js';

const POLICIES = [
  ['', 'Default'],
  ['delete', 'Delete by age'],
  ['compact', 'Keep each key’s last'],
  ['compact,delete', 'Both'],
];
const BLANK = { name: '', partitions: '', replicas: '', retention: '', policy: '', settings: '' };

/** Reads lines like `segment.ms=1h`. @param {string} text */
function settingsIn(text) {
  const lines = text.split('\n').filter((line) => line.trim() !== '');
  const pairs = lines.map((line) => {
    const at = line.indexOf('=');
    if (at < 1) throw new Error(`“${line.trim()}” is not a setting: write NAME=VALUE`);
    return [line.slice(0, at).trim(), line.slice(at + 1).trim()];
  });
  return /** @type {Record<string, string>} */ (Object.fromEntries(pairs));
}

/** @param {{onClose: () => void}} props */
export function CreateTopic({ onClose }) {
  const [form, setForm] = useState(BLANK);
  const field = (/** @type {keyof BLANK} */ key) => ({
    value: form[key],
    onChange: (/** @type {string} */ value) => setForm((old) => ({ ...old, [key]: value })),
  });
  const name = form.name.trim();
  const isInvalid = /[^\w.-]/.test(name);
  async function create() {
    const settings = settingsIn(form.settings);
    if (form.retention.trim()) settings['retention.ms'] = form.retention.trim();
    if (form.policy) settings['cleanup.policy'] = form.policy;
    const [partitions, replication_factor] = [form.partitions, form.replicas].map((text) =>
      text ? Number(text) : null,
    );
    await post('/v1/topics', {}, { name, partitions, replication_factor, settings });
    toast(`Created topic ${name}`);
    navigate(href('topics', name));
  }
  return html`<${Dialog} title="Create a topic" action="Create" disabled=${!name || isInvalid} onSubmit=${create} onClose=${onClose}>
    <${Input} label="Name" maxlength="249" error=${isInvalid && 'Use letters, digits, “.”, “_” and “-”.'} ...${field('name')} />
    <div class="topics-pair">
      <${Input} label="Partitions" type="number" min="1" max="2147483647" placeholder="Default" ...${field('partitions')} />
      <${Input} label="Replicas" type="number" min="1" max="32767" placeholder="Default" ...${field('replicas')} />
      <${Input} label="Keep records for" placeholder="Default" hint="12h, 30d, or -1 for ever." ...${field('retention')} />
      <${Select} label="Cleanup" options=${POLICIES} ...${field('policy')} />
    </div>
    <${TextArea} label="More settings" mono rows="2" placeholder="max.message.bytes=4MiB" hint="One NAME=VALUE on each line." ...${field('settings')} />
  <//>`;
}
