// The dialog that adds partitions. Before it does, it shows the stages that this would stop.
import { post } from '../../lib/api.js';
import { count, sentence } from '../../lib/format.js';
import { Dialog, Input, Notice, Prose, toast } from '../../ui.js';
import { html, useState } from '../../vendor/preact.js';

/** @param {{topic: Api<'Topic'>, onChanged: () => void, onClose: () => void}} props */
export function AddPartitions({ topic: { name, partitions: existing }, onChanged, onClose }) {
  const [text, setText] = useState(String(existing.length + 1));
  const [warnings, setWarnings] = useState(/** @type {string[]} */ ([]));
  const partitions = Number(text);
  async function add() {
    const checked = await post('/v1/topics/{name}/partitions', { name, dry_run: true }, { partitions });
    if (checked.warnings.some((warning) => !warnings.includes(warning))) {
      setWarnings(checked.warnings);
      return false;
    }
    await post('/v1/topics/{name}/partitions', { name }, { partitions });
    toast(`Topic ${name} has ${count(partitions, 'partition')}`);
    onChanged();
    return true;
  }
  const isRisky = warnings.length > 0;
  return html`<${Dialog}
    title="Add partitions to ${name}"
    action=${isRisky ? 'Add anyway' : 'Add partitions'}
    danger=${isRisky}
    onSubmit=${add}
    onClose=${onClose}
  >
    <p>Partitions can’t be removed again. New records of a key may go to another partition than its earlier ones.</p>
    <${Input}
      label="New number of partitions"
      type="number"
      required
      min=${existing.length + 1}
      max="2147483647"
      hint="The topic has ${count(existing.length, 'partition')} now."
      value=${text}
      onChange=${setText}
    />
    ${warnings.map((warning) => html`<${Notice} tone="warning" role="alert"><${Prose} text=${sentence(warning)} /><//>`)}
  <//>`;
}
