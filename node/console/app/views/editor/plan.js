// Shows the changes that applying a text would make, and names those that destroy something.
import { count, number, sentence } from '../../lib/format.js';
import { Badge, Empty } from '../../ui.js';
import { html } from '../../vendor/preact.js';
import { BuildFacts } from './build.js';
import { problemText } from './problems.js';

/** @type {Record<string, [string, Tone]>} */
const ACTIONS = {
  create: ['Create', 'ok'],
  start: ['Start', 'ok'],
  restart: ['Restart', 'warning'],
  swap: ['Change', 'accent'],
  change: ['Change', 'accent'],
  paused: ['Paused', 'neutral'],
  remove: ['Remove', 'danger'],
  drift: ['Differs', 'neutral'],
};

/** @type {Record<string, string>} */
const EFFECTS = {
  swap: 'It keeps running, and changes between two batches',
  restart: 'It stops, and continues where it was',
};

/** @param {Api<'Drift'>} drift */
const isUndone = (drift) => drift.kind === 'plugin' && !drift.canary_continues;

/** Returns a sentence for each thing that is lost, repeated or undone. @param {Api<'PipelinePlan'>} plan */
export function lossesOf({ parts, plugins, drift, problems }) {
  const isRemoved = (/** @type {{action: string}} */ { action }) => action === 'remove';
  return [
    ...parts.filter(isRemoved).map(({ kind, name }) => sentence(`${kind} ${name} stops and is removed.`)),
    ...plugins.filter(isRemoved).map(({ name }) => `The versions of plugin ${name} are deleted.`),
    ...drift.filter(isUndone).map(({ name, message }) => `Plugin ${name} ${message}.`),
    ...problems.map(problemText),
  ];
}

/** @param {Api<'InputPlan'>} input */
function inputText({ topic, partitions, start }) {
  if (partitions.length === 0) return `It reads ${topic} from its beginning`;
  const first = start ? `"start: ${start}"` : 'the beginning';
  const from = partitions.some((partition) => partition.is_committed) ? 'its committed offsets' : first;
  const lag = partitions.reduce((sum, { offset, end }) => sum + end - offset, 0);
  return `It reads ${topic} from ${from}, with a lag of ${number(lag)}`;
}

/** @param {unknown} value */
const valueText = (value) => (typeof value === 'string' ? value : JSON.stringify(value));

/** @param {{action: string, kind: string, name: string, notes?: string[], changes: Api<'ValueChange'>[]}} props */
function Step({ action, kind, name, notes = [], changes }) {
  const [label, tone] = ACTIONS[action] ?? ACTIONS.change;
  return html`<li>
    <${Badge} tone=${tone}>${label}<//>
    <div>
      <p><span class="muted">${kind}</span> <b>${name}</b></p>
      ${notes.length > 0 && html`<p class="muted small">${notes.map((note) => `${sentence(note)}.`).join(' ')}</p>`}
      ${changes.map(
        (change) => html`<p class="mono plan-change">
          <span class="muted">${change.path}: </span>
          ${change.old !== null && html`<del>${valueText(change.old)}</del> `}
          ${change.new !== null && html`<ins>${valueText(change.new)}</ins>`}
        </p>`,
      )}
    </div>
  </li>`;
}

/** @param {{plan: Api<'PipelinePlan'>}} props */
export function Plan({ plan }) {
  const isSame = (/** @type {Api<'PartPlan'>} */ { action, changes }) =>
    changes.length === 0 && (action === 'unchanged' || action === 'paused');
  // A rebuilt stage does not continue where it was. The facts of the build say what it reads.
  const isBuilt = (/** @type {Api<'PartPlan'>} */ { name }) =>
    plan.build?.stages.some((stage) => name === stage || name === `${stage}.by`);
  const steps = [
    ...plan.topics.map((topic) => ({ ...topic, kind: 'topic' })),
    ...plan.schemas.map((schema) => ({ ...schema, kind: 'schema' })),
    ...plan.plugins.map((plugin) => ({ ...plugin, kind: 'plugin' })),
    ...plan.parts
      .filter((part) => !isSame(part))
      .map((part) => ({
        ...part,
        notes: isBuilt(part)
          ? part.notes
          : [...part.notes, EFFECTS[part.action] ?? [], ...part.inputs.map(inputText)].flat(),
      })),
    ...plan.drift
      .filter(({ kind }) => kind === 'topic')
      .map((drift) => ({
        ...drift,
        action: 'drift',
        notes: [`It ${drift.message.replace(' without --update-topics', '')}`],
      })),
  ];
  if (steps.length === 0) {
    return html`<${Empty} icon="ok" title="Nothing that runs would change">${plan.stores_file && 'Only the stored text does.'}<//>`;
  }
  const same = plan.parts.filter(isSame).map(({ name }) => name);
  return html`<ul class="plan" aria-label="Changes">${steps.map((step) => html`<${Step} ...${step} />`)}</ul>
    ${same.length > 0 && html`<p class="muted small">Unchanged: ${same.length > 12 ? count(same.length, 'part') : same.join(', ')}</p>`}
    ${plan.build && html`<div class="stack tight"><h3>It starts a build</h3><${BuildFacts} build=${plan.build} /></div>`}
    ${plan.has_hidden && html`<p class="muted small">Values that you may not see are left out.</p>`}`;
}
