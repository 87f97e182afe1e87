// A consumer group: its lag, its partitions and its members.
import { del } from '../../lib/api.js';
import { count, number } from '../../lib/format.js';
import { usePoll } from '../../lib/load.js';
import { href, navigate } from '../../lib/router.js';
import { useSession } from '../../lib/session.js';
import { Async, Button, Confirm, Dialog, Notice, Page, Stat, Stats, toast } from '../../ui.js';
import { HistoryCard } from '../../ui/history-chart.js';
import { html, useState } from '../../vendor/preact.js';
import { SilentBrokers } from '../topics/lists.js';
import { Members, Offsets } from './details.js';
import { ResetGroup } from './reset.js';
import { GroupState, NO_NAME } from './table.js';

/** @param {ViewProps} props */
export default function GroupView({ params: { group: name } }) {
  const { worker } = useSession();
  const [dialog, setDialog] = useState('');
  const group = usePoll('/v1/group', { name });
  const may = (/** @type {string} */ operation) =>
    !worker && !group.data?.stage && group.data?.allowed.includes(operation);
  const actions = html`
    ${may('READ') && html`<${Button} icon="undo" onClick=${() => setDialog('reset')}>Reset offsets<//>`}
    ${may('DELETE') && html`<${Button} icon="trash" onClick=${() => setDialog('delete')}>Delete group<//>`}`;
  const badges = group.data && html`<${GroupState} state=${group.data.state} />`;
  return html`<${Page} title=${name || NO_NAME} crumbs=${[['Groups', href('groups')]]} badges=${badges} actions=${actions}>
    <${Async} of=${group}>
      ${(/** @type {Api<'Group'>} */ data) => html`
        <${SilentBrokers} brokers=${data.silent_brokers}>The lag in some partitions is not known.<//>
        ${data.stage && html`<${StageNotice} ...${data.stage} />`}
        <${Figures} group=${data} />
        ${!worker && name && html`<${HistoryCard} title="Lag over time" of=${{ group: name }} lines=${lagLines} />`}
        <${Offsets} group=${data} />
        <${Members} group=${data} />
        ${dialog && html`<${Change} kind=${dialog} group=${data} onChanged=${group.refresh} onClose=${() => setDialog('')} />`}`}
    <//>
  <//>`;
}

/** @param {Api<'GroupStage'>} props */
function StageNotice({ pipeline, stage }) {
  const open = html`<${Button} small href=${href('pipelines', pipeline, 'stages', stage)}>Open the stage<//>`;
  return html`<${Notice} actions=${open}>
    This is the group of stage <b>${pipeline}/${stage}</b>. Pause and reset it there, so that its state matches its offsets.
  <//>`;
}

/** @param {{group: Api<'Group'>}} props */
function Figures({ group }) {
  const { lag, members, partitions, protocol, coordinator, group_type, group_epoch, assignment_epoch } = group;
  const epochs = group_epoch != null && `Group epoch ${group_epoch}, assignment epoch ${assignment_epoch}`;
  const topics = new Set(partitions.map((of) => of.topic)).size;
  const uncommitted = partitions.filter((of) => of.committed_offset == null).length;
  const hint = uncommitted > 0 ? `Without ${count(uncommitted, 'partition')} with no offset` : 'Offsets not read yet';
  return html`<${Stats}>
    <${Stat} label="Lag" value=${lag == null ? 'Unknown' : number(lag)} hint=${hint} />
    <${Stat} label="Members" value=${number(members.length)} hint=${protocol && `Assigned by ${protocol}`} />
    <${Stat} label="Partitions" value=${number(partitions.length)} hint="In ${count(topics, 'topic')}" />
    <${Stat} label="Protocol" value=${group_type} hint=${epochs} />
    <${Stat} label="Coordinator" value="Broker ${coordinator}" />
  <//>`;
}

/** @param {Api<'History'>} history */
const lagLines = ({ lag }) => [{ label: 'Lag', values: lag }];

/**
 * The dialog that resets or deletes the group. While the group has members, it says what to do first.
 * @param {{kind: string, group: Api<'Group'>, onChanged: () => void, onClose: () => void}} props
 */
function Change({ kind, group, onChanged, onClose }) {
  const { name, members, partitions } = group;
  if (members.length > 0) {
    return html`<${Dialog} title="Stop the consumers first" footer=${html`<${Button} onClick=${onClose}>Cancel<//>`} onClose=${onClose}>
      <p class="dialog-text">
        Group <b>${name}</b> has ${count(members.length, 'active member')}. Its offsets can only change while it has none.
      </p>
      <p class="muted">This dialog continues when all have left.</p>
    <//>`;
  }
  if (kind === 'reset') return html`<${ResetGroup} group=${group} onChanged=${onChanged} onClose=${onClose} />`;
  async function remove() {
    await del('/v1/group', { name });
    toast(`Deleted group ${name}`);
    navigate(href('groups'));
  }
  return html`<${Confirm} title="Delete group ${name}?" action="Delete group" onConfirm=${remove} onClose=${onClose}>
    This deletes its offsets in ${count(partitions.length, 'partition')}. A consumer that joins it later begins where its${' '}
    <code>auto.offset.reset</code> says. The records stay.
  <//>`;
}
