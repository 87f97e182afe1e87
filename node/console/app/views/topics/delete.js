// The question before a topic is deleted.
import { del } from '../../lib/api.js';
import { count } from '../../lib/format.js';
import { href, navigate } from '../../lib/router.js';
import { Confirm, Notice, toast } from '../../ui.js';
import { html } from '../../vendor/preact.js';

/** @param {{topic: Api<'Topic'>, onClose: () => void}} props */
export function DeleteTopic({ topic: { name, kind, records_max, stages }, onClose }) {
  async function remove() {
    await del('/v1/topics/{name}', { name });
    toast(`Deleted topic ${name}`);
    navigate(href('topics'));
  }
  const users = [...new Set(stages.map((use) => `${use.pipeline}/${use.stage}`))];
  const records = records_max ? `up to ${count(records_max, 'record')}` : 'all its records';
  return html`<${Confirm} title="Delete topic ${name}?" action="Delete topic" typed=${name} onConfirm=${remove} onClose=${onClose}>
    <p>This deletes the topic with ${records}, and the offsets that groups have committed in it. It can’t be undone.</p>
    ${kind === 'internal' && html`<${Notice} tone="warning">The cluster may keep its own data in this topic.<//>`}
    ${users.length > 0 && html`<${Notice} tone="warning" title="It is used by ${count(users.length, 'stage')}">${users.join(', ')}<//>`}
  <//>`;
}
