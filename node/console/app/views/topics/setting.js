// One setting of a topic: its value in words, and the dialog that changes it.
import { post } from '../../lib/api.js';
import { NONE, bytes, duration } from '../../lib/format.js';
import { Button, Dialog, Input, Notice, Prose, Select, toast } from '../../ui.js';
import { html, useState } from '../../vendor/preact.js';

const LONG_MAX = '9223372036854775807';
/** A change of these settings can make the broker delete records. */
const DELETING = ['cleanup.policy', 'retention.ms', 'retention.bytes', 'remote.log.delete.on.disable'];
const UNITS = {
  ms: { format: duration, hint: 'Milliseconds, or a time like 12h or 30d.' },
  bytes: { format: bytes, hint: 'Bytes, or a size like 50MiB.' },
};

/** @param {string} name */
const unitOf = (name) => Object.entries(UNITS).find(([word]) => name.split('.').includes(word))?.[1];

/** The value as it is, and beside it as a time or a size. @param {{name: string, value?: string | null}} props */
export function SettingValue({ name, value }) {
  if (!value) return html`<span class="muted">${NONE}</span>`;
  const isUnlimited = value === LONG_MAX || (value === '-1' && /^(local\.)?retention\./.test(name));
  const inherited = value === '-2' && name.startsWith('local.') && name.replace('local.', 'as ');
  const words = isUnlimited ? 'no limit' : inherited || (Number(value) >= 1000 && unitOf(name)?.format(Number(value)));
  return html`<span class="mono">${value}</span>${words && html` <span class="muted nowrap">(${words})</span>`}`;
}

/** @param {{topic: string, setting: Api<'TopicSetting'>, onChanged: () => void, onClose: () => void}} props */
export function EditSetting({ topic, setting, onChanged, onClose }) {
  const { name, choices } = setting;
  // Null stands for the default.
  const initial = setting.is_set ? (setting.value ?? '') : null;
  const [value, setValue] = useState(initial);
  async function save() {
    await post('/v1/topics/{name}/settings', { name: topic }, { settings: { [name]: value?.trim() ?? null } });
    toast(`Changed ${name} of topic ${topic}`);
    onChanged();
  }
  const isChanged = value !== initial;
  const endsTiering = name === 'remote.storage.enable' && setting.value === 'true';
  const mayDelete = isChanged && (DELETING.includes(name) || endsTiering);
  const options =
    name === 'cleanup.policy' ? [...new Set(['delete', 'compact', 'compact,delete', setting.value ?? ''])] : choices;
  const field = { label: 'Value', mono: true, value: value ?? setting.default ?? '', onChange: setValue };
  const reset = html`<${Button} class="topics-reset" kind="ghost" icon="undo" disabled=${value === null} onClick=${() => setValue(null)}>Use the default<//>`;
  return html`<${Dialog} title=${name} disabled=${!isChanged} danger=${mayDelete} footer=${reset} onSubmit=${save} onClose=${onClose}>
    <p><${Prose} text=${setting.meaning} /></p>
    ${options.length > 0 ? html`<${Select} options=${options} ...${field} />` : html`<${Input} hint=${unitOf(name)?.hint} ...${field} />`}
    <p class="small"><span class="muted">Default:</span> <${SettingValue} name=${name} value=${setting.default} /></p>
    ${mayDelete && html`<${Notice} tone="warning">Records of <b>${topic}</b> that the new value does not keep are deleted for good.<//>`}
  <//>`;
}
