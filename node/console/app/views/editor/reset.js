// The dialog that moves the offsets of a pipeline or a stage, and the one that shows where they are afterwards.
import { NONE, number } from '../../lib/format.js';
import { positionOf } from '../../lib/position.js';
import { Button, Checkbox, Dialog, Input, Notice, Select, showDialog, Table, toast } from '../../ui.js';
import { html, useState } from '../../vendor/preact.js';
import { change } from './change.js';
import { Outcome } from './problems.js';
import { hasState, isPaused, nameOf, send } from './target.js';

/** @typedef {import('./target.js').Target} Target */

/** @param {{target: Target, onClose: () => void}} props */
export function ResetDialog({ target, onClose }) {
  const [kind, setKind] = useState('beginning');
  const [value, setValue] = useState('');
  const [typed, setTyped] = useState('');
  const [force, setForce] = useState(false);
  const { stages, onChanged } = target;
  const name = target.stage ?? target.pipeline;
  const isSource = target.stage !== undefined && stages[0]?.runner === 'source';
  const options = [
    ['beginning', 'The beginning'],
    ...(isSource
      ? []
      : [
          ['end', 'The end'],
          ['time', 'A time'],
        ]),
    ...(isSource || target.stage === undefined ? [] : [['offset', 'An offset, in each partition']]),
  ];
  const to = positionOf(kind, value);
  async function reset() {
    try {
      if (!stages.every(isPaused)) await send(target, 'pause');
      const outcome = await send(target, 'reset', { to: String(to), ...(force && { force }) });
      showDialog((close) => html`<${ResetOutcome} ...${{ target, outcome }} onClose=${close} />`);
    } finally {
      onChanged?.();
    }
  }
  const choose = (/** @type {string} */ next) => {
    setKind(next);
    setValue('');
  };
  return html`<${Dialog} danger title="Reset ${nameOf(target)}?" action="Reset" disabled=${!to || typed.trim() !== name} onSubmit=${reset} onClose=${onClose}>
    <${Select} label="Continue from" value=${kind} options=${options} onChange=${choose} />
    ${kind === 'time' && html`<${Input} label="Time" hint="In your time zone" type="datetime-local" step="1" value=${value} onChange=${setValue} />`}
    ${kind === 'offset' && html`<${Input} label="Offset" inputmode="numeric" mono value=${value} onChange=${setValue} />`}
    <${Losses} ...${{ stages, kind }} />
    <${Checkbox} label="Force it, even if results can be wrong" checked=${force} onChange=${setForce} />
    ${!stages.every(isPaused) && html`<p class="muted">This pauses ${name} first. It stays paused until you resume it.</p>`}
    <${Input} label="Type ${name} to confirm" mono value=${typed} onChange=${setTyped} />
  <//>`;
}

/** @param {{stages: Api<'Stage'>[], kind: string}} props */
function Losses({ stages, kind }) {
  if (kind === 'end') {
    const lag = stages.reduce((sum, stage) => sum + stage.lag, 0);
    return html`<${Notice} tone="warning" title="Waiting records are never processed">
      The lag is ${number(lag)} now. State stays.
    <//>`;
  }
  const outputs = [...new Set(stages.flatMap((stage) => stage.to))].filter((topic) => !topic.startsWith('__'));
  const sinks = stages.filter((stage) => stage.runner === 'sink').map(({ stage }) => stage);
  // A stage that does not run reports no state.
  const mayHaveState = stages.some((stage) => stage.state !== 'running' && !stage.runner && !hasState(stage));
  const withState = stages.filter(hasState).map(({ stage }) => stage);
  return html`<${Notice} tone="warning" title="Records are processed again">
    ${outputs.length > 0 && html`<p>They are written a second time to <b>${outputs.join(', ')}</b>.</p>`}
    ${sinks.length > 0 && html`<p>They are delivered a second time by <b>${sinks.join(', ')}</b>.</p>`}
    ${withState.length > 0 && html`<p>Going back deletes the state of <b>${withState.join(', ')}</b>.</p>`}
    ${mayHaveState && html`<p>A stage with state loses it when it is rewound.</p>`}
    ${kind !== 'beginning' && html`<p>Going forward skips the records in between.</p>`}
  <//>`;
}

/** @param {{target: Target, outcome: Api<'ResetOutcome'>, onClose: () => void}} props */
function ResetOutcome({ target, outcome, onClose }) {
  /** @typedef {{stage: string} & Partial<Api<'ResetOffset'>>} Row A source has no offsets. */
  /** @type {Row[]} */
  const rows = outcome.stages.flatMap(({ stage, partitions }) =>
    partitions.length > 0 ? partitions.map((moved) => ({ stage, ...moved })) : [{ stage }],
  );
  /** @type {import('../../ui/table.js').Column<Row>[]} */
  const columns = [
    { label: 'Stage', cell: (row) => row.stage },
    { label: 'Topic', cell: (row) => row.topic ?? NONE },
    { label: 'Partition', numeric: true, cell: (row) => number(row.partition) },
    { label: 'From', numeric: true, cell: (row) => number(row.from) },
    { label: 'To', numeric: true, cell: (row) => (row.to === undefined ? 'beginning' : number(row.to)) },
  ];
  const deleted = outcome.stages.filter((stage) => stage.state_deleted).map(({ stage }) => stage);
  const resume = () => {
    onClose();
    change(`Resumed ${nameOf(target)}`, send(target, 'resume'), target.onChanged).catch(toast);
  };
  const footer = html`<${Button} kind="primary" icon="play" onClick=${resume}>Resume<//>`;
  return html`<${Outcome} wide title="${nameOf(target)} is reset, and paused" warnings=${outcome.warnings} ...${{ footer, onClose }}>
    ${deleted.length > 0 && html`<p>The state of <b>${deleted.join(', ')}</b> was deleted.</p>`}
    ${outcome.tombstones && html`<p>Tombstones have deleted the old results in <b>${Object.keys(outcome.tombstones).join(', ')}</b>.</p>`}
    ${outcome.rewritten && html`<p>The records of <b>${outcome.rewritten.join(', ')}</b> are skipped, because the pipeline writes them again.</p>`}
    ${outcome.checkpoint && html`<p>To undo this, rebuild from checkpoint ${outcome.checkpoint} in the tab <i>Builds</i>.</p>`}
    <div class="card"><${Table} label="Offsets" pageSize=${10} ...${{ columns, rows }} /></div>
  <//>`;
}
