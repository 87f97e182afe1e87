// The dialog that moves the offsets of a group. It shows the new offsets before it commits them.
import { post } from '../../lib/api.js';
import { NONE, count, number } from '../../lib/format.js';
import { useLoad } from '../../lib/load.js';
import { positionOf } from '../../lib/position.js';
import { Dialog, ErrorNotice, Input, Loading, Select, Table, toast } from '../../ui.js';
import { html, useState } from '../../vendor/preact.js';

const PAGE_SIZE = 8;
/** The preview waits until the user stops typing. */
const TYPING_MS = 250;
const POSITIONS = [
  ['beginning', 'The beginning'],
  ['end', 'The end'],
  ['time', 'A time'],
  ['offset', 'An offset'],
];
const BLANK = { position: 'beginning', time: '', offset: '', topic: '', partition: '' };

/** @param {{group: Api<'Group'>, onChanged: () => void, onClose: () => void}} props */
export function ResetGroup({ group: { name, partitions }, onChanged, onClose }) {
  const [form, setForm] = useState(BLANK);
  const field = (/** @type {keyof BLANK} */ key, also = {}) => ({
    value: form[key],
    onChange: (/** @type {string} */ value) => setForm((old) => ({ ...old, ...also, [key]: value })),
  });
  const topics = [...new Set(partitions.map((of) => of.topic))];
  const topic = topics.length === 1 ? topics[0] : form.topic;
  const numbers = partitions.filter((of) => of.topic === topic).map((of) => String(of.partition));
  const to = positionOf(form.position, form.position === 'time' ? form.time : form.offset);
  const body = {
    to: to ?? '',
    topics: topic ? [topic] : topics,
    partitions: form.partition ? [Number(form.partition)] : [],
  };
  /** @param {AbortSignal} signal @returns {Promise<Api<'GroupReset'>>} */
  async function plan(signal) {
    if (to !== form.position) await new Promise((waited) => setTimeout(waited, TYPING_MS));
    return post('/v1/group/reset', { name, dry_run: true }, body, { signal });
  }
  const preview = useLoad(to === null ? null : plan, [name, body]);
  async function reset() {
    const done = await post('/v1/group/reset', { name }, body);
    toast(`Reset ${count(done.partitions.length, 'partition')} of group ${name}`);
    onChanged();
  }
  return html`<${Dialog} wide danger title="Reset group ${name}" action="Reset offsets" disabled=${!preview.data} onSubmit=${reset} onClose=${onClose}>
    <div class="reset-fields">
      <${Select} label="Move to" options=${POSITIONS} ...${field('position')} />
      ${form.position === 'time' && html`<${Input} label="Local time" type="datetime-local" step="1" ...${field('time')} />`}
      ${form.position === 'offset' && html`<${Input} label="Offset" inputmode="numeric" ...${field('offset')} />`}
      ${topics.length > 1 && html`<${Select} label="Topic" options=${[['', 'All topics'], ...topics]} ...${field('topic', { partition: '' })} />`}
      <${Select} label="Partition" disabled=${!topic} options=${[['', 'All partitions'], ...numbers]} ...${field('partition')} />
    </div>
    <div class="reset-preview">
      ${to === null && html`<p class="groups-none muted">Enter ${form.position === 'time' ? 'a time' : 'an offset'} to see the changes.</p>`}
      ${preview.loading && html`<${Loading} rows=${3} />`}
      <${ErrorNotice} error=${preview.error} />
      ${preview.data && html`<${Preview} moves=${preview.data.partitions} />`}
    </div>
  <//>`;
}

/** @param {Api<'ResetOffset'>} move */
function changeOf({ from, to }) {
  if (from == null) return html`<span class="muted">First offset</span>`;
  const steps = BigInt(String(to)) - BigInt(String(from));
  if (steps === 0n) return html`<span class="muted">${NONE}</span>`;
  return steps > 0n ? html`<span class="text-warning">Skips ${number(steps)}</span>` : `Back by ${number(-steps)}`;
}

/** @param {{moves: Api<'ResetOffset'>[]}} props */
function Preview({ moves }) {
  /** @type {import('../../ui/table.js').Column<Api<'ResetOffset'>>[]} */
  const columns = [
    { label: 'Partition', cell: (of) => html`${of.topic} <span class="muted">${of.partition}</span>` },
    { label: 'From', numeric: true, cell: (of) => number(of.from) },
    { label: 'To', numeric: true, cell: (of) => number(of.to) },
    { label: 'Change', numeric: true, cell: changeOf },
  ];
  return html`<${Table} label="New offsets" columns=${columns} rows=${moves} pageSize=${PAGE_SIZE} />`;
}
