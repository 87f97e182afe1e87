// The versions of a plugin that wait for a decision: a canary beside the active version, and one that needs approval.
import { get, post } from '../../lib/api.js';
import { duration, NONE, number, percent } from '../../lib/format.js';
import { useSession } from '../../lib/session.js';
import { Button, Confirm, Dialog, Notice } from '../../ui.js';
import { html, useState } from '../../vendor/preact.js';
import { change } from './change.js';
import { ApproveDialog, needsText } from './grants.js';

/** @typedef {{pipeline: string, plugin: string, onChanged?: () => void}} Named */
/** @typedef {Api<'VersionUsage'>} Usage */

/** @param {number} part @param {number} whole */
const share = (part, whole) => (part > 0 && whole > 0 ? `${number(part)} (${percent(part / whole)})` : number(part));
/** @param {Usage} usage @param {number} us */
const time = (usage, us) => (usage.calls > 0 ? duration(us / 1000) : NONE);

/** @type {[label: string, text: (usage: Usage) => string, errorRate?: (usage: Usage) => number][]} */
const ROWS = [
  ['Records in', (of) => number(of.records_in)],
  ['Records out', (of) => share(of.records_out, of.records_in)],
  [
    'Rejected records',
    (of) => share(of.records_rejected, of.records_in),
    (of) => of.records_rejected / (of.records_in || 1),
  ],
  ['Failed calls', (of) => share(of.failed_calls, of.calls), (of) => of.failed_calls / (of.calls || 1)],
  ['Call time, median', (of) => time(of, of.call_us_p50)],
  ['Call time, 99%', (of) => time(of, of.call_us_p99)],
  ['CPU time per record', (of) => (of.records_in > 0 ? time(of, of.cpu_us / of.records_in) : NONE)],
];

/** @param {{stage: string, active: number, canary: Api<'Canary'>}} props */
function Comparison({ stage, active, canary }) {
  const { usage, active_usage: before } = canary;
  return html`<table class="comparison" aria-label="Both versions in ${stage}">
    <thead>
      <tr><th scope="col">In ${stage}</th><th scope="col">Version ${active}</th><th scope="col">Version ${canary.number}</th></tr>
    </thead>
    <tbody>
      ${ROWS.map(
        ([label, text, rate]) => html`<tr>
          <th scope="row">${label}</th>
          <td>${text(before)}</td>
          <td class=${rate && rate(usage) > rate(before) ? 'text-danger' : ''}>${text(usage)}</td>
        </tr>`,
      )}
    </tbody>
  </table>`;
}

/** @param {Named & {listed: Api<'ListedPlugin'>, stages: Api<'Stage'>[]}} props */
export function Pending({ listed, stages, ...named }) {
  const { waiting, canary, active } = listed;
  return html`${waiting && html`<${Waiting} waiting=${waiting} ...${named} />`}
  ${canary && html`<${Canary} key=${canary.version} ...${{ canary, active, stages }} ...${named} />`}`;
}

/** @param {Named & {canary: Api<'CanaryVersion'>, active: number, stages: Api<'Stage'>[]}} props */
function Canary({ pipeline, plugin, canary, active, stages, onChanged }) {
  const [open, setOpen] = useState('');
  const [names, onClose] = [{ pipeline, plugin }, () => setOpen('')];
  /**
   * These routes name no version. Without a trial, a rollback would replace the active one.
   * @param {'promote' | 'rollback'} verb
   */
  async function decide(verb) {
    const now = (await get('/v1/versions'))[pipeline]?.[plugin];
    if (now?.canary?.version !== canary.version) {
      throw new Error(`nothing was changed, because the trial of version ${canary.version} has ended`);
    }
    return verb === 'promote'
      ? post('/v1/pipelines/{pipeline}/plugins/{plugin}/promote', names)
      : post('/v1/pipelines/{pipeline}/plugins/{plugin}/rollback', names, {});
  }
  const promote = () => change(`Promoted version ${canary.version} of ${plugin}`, decide('promote'), onChanged);
  const rollBack = () => change(`Rolled ${plugin} back to version ${active}`, decide('rollback'), onChanged);
  const partitions = `${canary.partitions.length > 1 ? 'partitions' : 'partition'} ${canary.partitions.join(', ')}`;
  return html`<section class="canary stack tight" aria-label="Canary of ${plugin}">
    <div class="row">
      <div class="canary-title">
        <h3>Version ${canary.version} of ${plugin} runs as a canary on ${partitions}</h3>
        <p class="muted small">Both versions are counted since the trial began.</p>
      </div>
      ${
        useSession().may.alter_pipelines &&
        html`<${Button} small icon="undo" onClick=${() => setOpen('rollback')}>Roll back<//>
        <${Button} small kind="primary" icon="check" onClick=${() => setOpen('promote')}>Promote<//>`
      }
    </div>
    ${stages.map(({ stage, plugins }) => {
      const tried = plugins.find(({ name, canary: of }) => name === plugin && of?.number === canary.version)?.canary;
      return tried && html`<${Comparison} ...${{ stage, active }} canary=${tried} />`;
    })}
    ${
      open === 'promote' &&
      html`<${Dialog} title="Promote version ${canary.version} of ${plugin}?" action="Promote" onSubmit=${promote} onClose=${onClose}>
      <p>It replaces version ${active} on all partitions, between two batches. You can roll it back.</p>
    <//>`
    }
    ${
      open === 'rollback' &&
      html`<${Dialog} title="Roll ${plugin} back to version ${active}?" action="Roll back" onSubmit=${rollBack} onClose=${onClose}>
      <p>Version ${active} takes ${partitions} back. The records that version ${canary.version} has written stay.</p>
    <//>`
    }
  </section>`;
}

/** @param {Named & {waiting: Api<'WaitingVersion'>}} props */
function Waiting({ waiting, ...named }) {
  const { pipeline, plugin, onChanged } = named;
  const [open, setOpen] = useState({ dialog: '', version: 0 });
  const show = (/** @type {string} */ dialog) => () => setOpen({ dialog, version: waiting.number });
  const { dialog, version } = open;
  const reject = () =>
    change(
      `Rejected version ${version} of ${plugin}`,
      post('/v1/pipelines/{pipeline}/plugins/{plugin}/reject', { pipeline, plugin }, { version }),
      onChanged,
    );
  const actions =
    useSession().may.alter_pipelines &&
    html`<${Button} small onClick=${show('reject')}>Reject<//>
    <${Button} small kind="primary" onClick=${show('approve')}>Approve<//>`;
  return html`<${Notice} tone="warning" title="Version ${waiting.number} of ${plugin} waits for approval" actions=${actions}>
      It ${needsText(waiting.needs)}, which the plugin is not granted.
    <//>
    ${dialog === 'approve' && html`<${ApproveDialog} waiting=${waiting} ...${named} onClose=${show('')} />`}
    ${
      dialog === 'reject' &&
      html`<${Confirm} title="Reject version ${version} of ${plugin}?" action="Reject" onConfirm=${reject} onClose=${show('')}>
      <p>The node deletes this version. The active one continues.</p>
    <//>`
    }`;
}
