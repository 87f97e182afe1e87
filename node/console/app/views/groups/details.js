// The tables of a group: its offsets, and its members with their assignments.
import { NONE, number } from '../../lib/format.js';
import { href } from '../../lib/router.js';
import { Card, Table } from '../../ui.js';
import { html } from '../../vendor/preact.js';

const PAGE_SIZE = 25;

/** @param {{group: Api<'Group'>}} props */
export function Offsets({ group: { partitions, members } }) {
  const clients = new Map(members.map((member, at) => [member.member_id, `${at + 1} · ${member.client_id}`]));
  const most = partitions.reduce((most, of) => Math.max(most, of.lag ?? 0), 1);
  /** @param {Api<'GroupPartition'>} partition */
  function lagOf({ lag, committed_offset }) {
    if (lag == null) return html`<span class="muted">${committed_offset == null ? NONE : 'unknown'}</span>`;
    return html`<span class=${lag > 0 ? '' : 'muted'}>${number(lag)}</span>
      <span class="lag-bar"><span style=${{ width: `${(100 * lag) / most}%` }} /></span>`;
  }
  /** @type {(import('../../ui/table.js').Column<Api<'GroupPartition'>> | false)[]} */
  const columns = [
    {
      label: 'Topic',
      sort: (of) => of.topic,
      cell: (of) => html`<a href=${href('topics', of.topic, 'partitions')}>${of.topic}</a>`,
    },
    { label: 'Partition', sort: (of) => of.partition, cell: (of) => of.partition },
    members.length > 0 && {
      label: 'Member',
      optional: true,
      sort: (of) => clients.get(of.member_id ?? ''),
      cell: (of) => clients.get(of.member_id ?? '') ?? NONE,
    },
    { label: 'Committed', numeric: true, sort: (of) => of.committed_offset, cell: (of) => number(of.committed_offset) },
    { label: 'End', numeric: true, optional: true, sort: (of) => of.end_offset, cell: (of) => number(of.end_offset) },
    { label: 'Lag', numeric: true, sort: (of) => of.lag, cell: lagOf },
  ];
  const empty = html`<p class="groups-none muted">The group has not committed any offsets.</p>`;
  return html`<${Card} title="Offsets" flush>
    <${Table} label="Offsets" columns=${columns} rows=${partitions} pageSize=${PAGE_SIZE} empty=${empty} />
  <//>`;
}

/** `0–3, 7` for these numbers, which are in order. @param {number[]} numbers */
function ranges(numbers) {
  const parts = numbers.map((value, at) => {
    const follows = numbers[at - 1] === value - 1;
    if (!follows) return `${at > 0 ? ', ' : ''}${value}`;
    return numbers[at + 1] === value + 1 ? '' : `–${value}`;
  });
  return parts.join('');
}

/** @param {Api<'AssignedPartition'>[]} assignment */
function partitionsOf(assignment) {
  /** @type {Map<string, number[]>} */
  const topics = new Map(assignment.map(({ topic }) => [topic, []]));
  assignment.forEach(({ topic, partition }) => topics.get(topic)?.push(partition));
  if (topics.size === 0) return html`<span class="muted">None</span>`;
  return [...topics].map(([topic, numbers]) => html`<div>${topic} <span class="muted">${ranges(numbers)}</span></div>`);
}

/** @param {Api<'GroupMember'>} member */
function isAtTarget({ assignment, target_assignment }) {
  return !target_assignment || JSON.stringify(assignment) === JSON.stringify(target_assignment);
}

/** @param {{group: Api<'Group'>}} props */
export function Members({ group: { members, group_epoch } }) {
  const hasEpochs = group_epoch != null;
  /** @type {(import('../../ui/table.js').Column<Api<'GroupMember'>> | false)[]} */
  const columns = [
    {
      label: 'Member',
      sort: (of) => of.client_id,
      cell: (of) => html`${members.indexOf(of) + 1} · ${of.client_id}<div class="mono muted">${of.member_id}</div>`,
    },
    { label: 'Host', sort: (of) => of.client_host, cell: (of) => of.client_host.replace(/^\//, '') },
    hasEpochs && { label: 'Protocol', sort: (of) => of.member_type, cell: (of) => of.member_type ?? NONE },
    // A static member that has left keeps its partitions, in the epoch -2.
    hasEpochs && {
      label: 'Epoch',
      sort: (of) => of.member_epoch,
      cell: (of) => (of.member_epoch === -2 ? 'Away' : number(of.member_epoch)),
    },
    { label: 'Assignment', class: 'full', cell: (of) => partitionsOf(of.assignment) },
    !members.every(isAtTarget) && {
      label: 'Target',
      class: 'full',
      cell: (of) => partitionsOf(of.target_assignment ?? []),
    },
  ];
  const empty = html`<p class="groups-none muted">No consumer is in the group now.</p>`;
  return html`<${Card} title="Members" flush>
    <${Table} label="Members" columns=${columns} rows=${members} pageSize=${PAGE_SIZE} empty=${empty} />
  <//>`;
}
