// Asks before dead letters are replayed or dismissed, and lets the user correct one.
import { post } from '../../lib/api.js';
import { count } from '../../lib/format.js';
import { useLoad } from '../../lib/load.js';
import { Checkbox, Dialog, Notice, toast } from '../../ui.js';
import { html, useEffect, useState } from '../../vendor/preact.js';
import { DraftForm, draftOf, needsSchemas, recordOf } from '../records/draft.js';
import { schemasOf } from '../schemas/registry.js';

/**
 * Selects one letter, those of a cause, or all.
 * @typedef {object} Task
 * @property {Api<'DeadLetter'>} [letter] with its whole record
 * @property {Api<'LetterCause'>} [cause]
 * @property {boolean} [dismiss]
 * @property {boolean} [corrects]
 */

/** @param {string} name @param {Task} task */
function titleOf(name, { letter, cause, dismiss, corrects }) {
  const verb = dismiss ? 'Dismiss' : corrects ? 'Correct and replay' : 'Replay';
  if (letter) return `${verb} letter ${letter.record.partition}/${letter.record.offset} of ${name}`;
  return `${verb} ${cause ? 'these letters' : 'all letters'} of ${name}`;
}

/** Returns sentences about the letters that are late or left out. @param {Api<'ReplayOutcome'>[]} outcomes */
function warningsOf(outcomes) {
  /** @type {Map<string, number>} */
  const sums = new Map();
  const add = (/** @type {string} */ text, /** @type {number} */ letters) =>
    sums.set(text, (sums.get(text) ?? 0) + letters);
  const first = outcomes.flatMap(({ named }) => named)[0];
  for (const { late, maybe_late, unreplayable, withheld } of outcomes) {
    for (const [stage, letters] of Object.entries(late)) add(`will be late in ${stage}`, letters);
    for (const [stage, letters] of Object.entries(maybe_late)) add(`may be late in ${stage}`, letters);
    if (first) add(`left out. Letter ${first.partition}/${first.offset}: ${first.why}`, unreplayable + withheld);
  }
  const start = outcomes.at(-1)?.cursor ? 'At least ' : '';
  return [...sums].map(([text, letters]) => `${start}${count(letters, 'letter')} ${text}.`);
}

/** @param {{name: string, task: Task, onClose: () => void, onChanged: () => void}} props */
export function ReplayDialog({ name, task, onClose, onChanged }) {
  const { letter, cause, dismiss = false, corrects } = task;
  const [draft, setDraft] = useState(() => corrects && draftOf(letter?.record));
  const topic = corrects && letter?.error?.topic;
  const schemas = useLoad(topic ? (signal) => schemasOf(topic, signal) : null, [topic]).data;
  const [newTimes, setNewTimes] = useState(false);
  const [done, setDone] = useState(0);
  const [abort] = useState(() => new AbortController());
  useEffect(() => () => abort.abort(), []);
  const selection = {
    letter: letter && { partition: letter.record.partition, offset: letter.record.offset },
    cause: cause?.id,
    again: Boolean(letter?.is_done),
    new_timestamps: newTimes,
  };
  const dryRun = () => post('/v1/dead-letters/{name}/replay', { name }, { ...selection, dry_run: true });
  const preview = useLoad(dismiss || corrects ? null : dryRun, [name, selection]).data;

  async function run() {
    const known = schemas ?? (topic && draft && needsSchemas(draft) ? await schemasOf(topic) : undefined);
    const request = {
      ...selection,
      record: draft ? recordOf(draft, known) : undefined,
      dismiss,
    };
    let letters = 0;
    const outcomes = [];
    /** @type {string | null | undefined} */
    let cursor;
    try {
      do {
        const outcome = await post('/v1/dead-letters/{name}/replay', { name }, { ...request, cursor });
        letters += Object.values(outcome.to).reduce((sum, written) => sum + written, outcome.dismissed);
        outcomes.push(outcome);
        setDone(letters);
        cursor = outcome.cursor;
        // Cancel stops between two requests, so that the count below is exact.
      } while (cursor && !abort.signal.aborted);
    } finally {
      onChanged();
    }
    toast(`${dismiss ? 'Dismissed' : 'Replayed'} ${count(letters, 'letter')}`);
    for (const warning of warningsOf(outcomes)) toast(warning, 'warning');
  }

  const target = letter?.error ? html`<b>${letter.error.topic}</b>` : 'the topics that they came from';
  const effect = dismiss
    ? `A later replay passes over ${letter ? 'this letter' : 'these letters'}. Nothing is deleted from the topic.`
    : html`${letter ? 'The record goes' : 'The records that wait go'} back to ${target}, where every reader gets${' '}
      ${letter ? 'it' : 'them'} again. A record that fails again becomes a new letter.`;
  return html`<${Dialog}
    wide=${corrects}
    title=${titleOf(name, task)}
    action=${dismiss ? 'Dismiss' : 'Replay'}
    danger=${dismiss}
    onSubmit=${run}
    onClose=${onClose}
    footer=${done > 0 && html`<span class="grow muted" role="status">${count(done, 'letter')} so far</span>`}
  >
    ${cause && html`<${Notice} title=${count(cause.letters, 'letter')}>${cause.reason}<//>`}
    ${corrects && letter?.error && html`<${Notice} tone="danger">${letter.error.reason}<//>`}
    ${letter?.is_done && html`<${Notice} tone="warning">This letter was replayed or dismissed before.<//>`}
    ${letter?.incomplete && !dismiss && html`<${Notice} tone="warning">This is not the whole record: ${letter.incomplete}.<//>`}
    ${preview && warningsOf([preview]).map((warning) => html`<${Notice} tone="warning">${warning}<//>`)}
    <p class="dialog-text">${effect}</p>
    ${draft && html`<${DraftForm} draft=${draft} schemas=${schemas} onChange=${setDraft} />`}
    ${!dismiss && html`<${Checkbox} label="Use the present time in place of the original one" checked=${newTimes} onChange=${setNewTimes} />`}
  <//>`;
}
