// The table of groups, and the badges of a group.
import { NONE, number } from '../../lib/format.js';
import { href } from '../../lib/router.js';
import { Badge, Table } from '../../ui.js';
import { html } from '../../vendor/preact.js';
import { FewLinks } from '../topics/lists.js';

/** @type {Record<string, [Tone, string]>} */
const STATES = {
  Stable: ['ok', 'Stable'],
  PreparingRebalance: ['warning', 'Rebalancing'],
  CompletingRebalance: ['warning', 'Rebalancing'],
  Assigning: ['warning', 'Rebalancing'],
  Reconciling: ['warning', 'Rebalancing'],
};

export const SORT_KEYS = ['state', 'group_type', 'members', 'lag'];

/** Kafka allows a group whose name is empty. */
export const NO_NAME = '(no name)';

/** The router ignores one slash at the end. @param {string} name */
const addressOf = (name) => (name ? href('groups', name) : href('groups', '', ''));

/** @param {{state: string}} props */
export function GroupState({ state }) {
  const [tone, text] = STATES[state] ?? ['neutral', state];
  return html`<${Badge} tone=${tone} dot title=${state}>${text}<//>`;
}

/** @param {Api<'ListedGroup'>} group */
function lagOf({ lag, topics }) {
  if (lag == null) return html`<span class="muted">unknown</span>`;
  return html`<span class=${lag > 0 ? '' : 'muted'}>${topics.length > 0 ? number(lag) : NONE}</span>`;
}

/**
 * `brief` leaves out topics and stages. Other properties go to the table.
 * @param {{groups: Api<'ListedGroup'>[], brief?: boolean}} props
 */
export function GroupTable({ groups, brief, ...rest }) {
  /** @type {(import('../../ui/table.js').Column<Api<'ListedGroup'>> | false)[]} */
  const columns = [
    { label: 'Group', sort: 'name', cell: (group) => group.name || NO_NAME },
    { label: 'State', sort: 'state', cell: (group) => html`<${GroupState} state=${group.state} />` },
    !brief && { label: 'Protocol', optional: true, sort: 'group_type', cell: (group) => group.group_type },
    !brief && {
      label: 'Topics',
      optional: true,
      cell: ({ topics }) =>
        html`<${FewLinks} links=${topics.map((name) => [name, href('topics', name, 'partitions')])} />`,
    },
    !brief &&
      groups.some((group) => group.stage) && {
        label: 'Stage',
        optional: true,
        cell: ({ stage }) =>
          stage &&
          html`<a href=${href('pipelines', stage.pipeline, 'stages', stage.stage)}>${stage.pipeline}/${stage.stage}</a>`,
      },
    { label: 'Members', numeric: true, sort: 'members', cell: (group) => number(group.members) },
    { label: 'Lag', numeric: true, sort: 'lag', cell: lagOf },
  ];
  return html`<${Table}
    label="Groups"
    columns=${columns}
    rows=${groups}
    rowKey=${(/** @type {Api<'ListedGroup'>} */ group) => group.name}
    href=${(/** @type {Api<'ListedGroup'>} */ group) => addressOf(group.name)}
    ...${rest}
  />`;
}
