// The partitions that lack a leader or replicas, and those that are moving to other brokers.
import { del } from '../../lib/api.js';
import { byteRate, count, number } from '../../lib/format.js';
import { href } from '../../lib/router.js';
import { useSession } from '../../lib/session.js';
import { Badge, Button, Card, Confirm, Table, toast } from '../../ui.js';
import { html, useState } from '../../vendor/preact.js';

/** @typedef {Api<'PartitionHealth'>} Partition */

/** @param {Partition} partition */
const nameOf = ({ topic, partition }) => `${topic}-${partition}`;
/** @param {Partition} partition */
const linkOf = ({ topic }) => href('topics', topic, 'partitions');

/** @param {number[]} brokers @param {Partition} partition */
const notInSync = (brokers, { in_sync }) => brokers.filter((id) => !in_sync.includes(id));

/** @param {number[]} brokers @param {Tone} tone */
function chips(brokers, tone = 'neutral') {
  if (brokers.length === 0) return html`<span class="muted">None</span>`;
  return html`<span class="replicas">${brokers.map((id) => html`<${Badge} tone=${tone}>${id}<//>`)}</span>`;
}

/** @param {{health: Api<'ClusterHealth'>}} props */
export function TroubledPartitions({ health }) {
  /** @type {[Api<'Affected'>, string, Tone][]} The worst first. */
  const kinds = [
    [health.without_leader, 'No leader', 'danger'],
    [health.under_min_in_sync, 'Refuses acks=all', 'danger'],
    [health.under_replicated, 'Under-replicated', 'warning'],
  ];
  /** @type {Map<string, Partition & {badge: Children}>} */
  const rows = new Map();
  for (const [{ partitions }, text, tone] of kinds) {
    const badge = html`<${Badge} tone=${tone}>${text}<//>`;
    partitions.forEach((of) => rows.has(nameOf(of)) || rows.set(nameOf(of), { ...of, badge }));
  }
  if (rows.size === 0) return null;
  /** @type {import('../../ui/table.js').Column<Partition & {badge: Children}>[]} */
  const columns = [
    { label: 'Partition', cell: nameOf },
    { label: 'Problem', class: 'full', cell: ({ badge }) => badge },
    { label: 'Leader', cell: ({ leader }) => chips(leader == null ? [] : [leader]) },
    { label: 'In sync', cell: ({ in_sync }) => chips(in_sync) },
    { label: 'Out of sync', cell: (of) => chips(notInSync(of.replicas, of), 'danger') },
  ];
  const isCut = kinds.some(([affected]) => affected.count > affected.partitions.length);
  const title = 'Partitions with problems';
  return html`<${Card} flush title=${title} hint=${isCut && `Only the first ${number(rows.size)} are listed.`}>
    <${Table} label=${title} columns=${columns} rows=${[...rows.values()]} href=${linkOf} pageSize=${10} />
  <//>`;
}

/** @param {{health: Api<'ClusterHealth'>, onChanged: () => void}} props */
export function Moves({ health: { moving, throttle }, onChanged }) {
  const { may } = useSession();
  const [isAsking, setAsking] = useState(false);
  if (moving.count === 0) return null;
  async function cancel() {
    const { done, refused } = await del('/v1/cluster/moves');
    onChanged();
    if (refused.length > 0)
      throw new Error(`${count(refused.length, 'move')} could not be cancelled: ${refused[0].error}`);
    toast(`Cancelled ${count(done, 'move')}`);
  }
  /** @type {import('../../ui/table.js').Column<Partition>[]} */
  const columns = [
    { label: 'Partition', cell: nameOf },
    { label: 'In sync on', cell: ({ in_sync }) => chips(in_sync) },
    { label: 'Moves to', cell: ({ to }) => chips(to ?? []) },
    { label: 'Still copying', cell: (of) => chips(notInSync(of.to ?? [], of), 'accent') },
  ];
  const hint = [
    count(moving.count, 'partition'),
    moving.count > moving.partitions.length && `the first ${moving.partitions.length} are listed`,
    throttle != null && `throttled to ${byteRate(throttle)} on each broker`,
  ];
  const actions = may.alter_cluster && html`<${Button} small onClick=${() => setAsking(true)}>Cancel moves…<//>`;
  return html`<${Card} flush title="Moves under way" hint=${hint.filter(Boolean).join(', ')} actions=${actions}>
      <${Table} label="Moves under way" columns=${columns} rows=${moving.partitions} href=${linkOf} pageSize=${10} />
    <//>
    ${
      isAsking &&
      html`<${Confirm} title="Cancel ${count(moving.count, 'move')}?" action="Cancel the moves" onConfirm=${cancel} onClose=${() => setAsking(false)}>
      The partitions stay on their old brokers. The copies that were made for the moves are deleted.
    <//>`
    }`;
}
