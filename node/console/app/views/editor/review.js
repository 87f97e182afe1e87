// The dialog that shows the plan of a text and applies it. It replaces nothing that the user has not seen.
import { ApiError, get, post } from '../../lib/api.js';
import { useLoad } from '../../lib/load.js';
import { href, navigate } from '../../lib/router.js';
import { Async, Button, Checkbox, Dialog, Notice, Select } from '../../ui.js';
import { html, useState } from '../../vendor/preact.js';
import { isRunning, LATE_LOSSES, RESEND } from './build.js';
import { report } from './change.js';
import { downloadText, pluginsOf, withNewlines } from './draft.js';
import { lossesOf, Plan } from './plan.js';
import { Consent, isError, newWarnings, Problems, withProblems } from './problems.js';

/**
 * @typedef {object} Props
 * @property {string} [pipeline] none for a new one
 * @property {string} file
 * @property {import('./draft.js').Draft} draft
 * @property {(draft: import('./draft.js').Draft | null) => void} setDraft
 * @property {() => void} reload loads the applied text again
 * @property {() => void} onClose
 */

/** Each value is a parameter of the request. */
const MODES = [
  ['', 'Rebuild them where the change needs it'],
  ['rebuild', 'Rebuild them'],
  ['hold', 'Rebuild them, and hold before the switch'],
  ['swap', 'Swap: apply the change only to later records'],
];
const CHOICES = { updateTopics: false, keepDeployed: true, mode: '', resend: false, force: false };

/**
 * The pipeline is read before it is planned. So if its version is still the same later, the plan still holds.
 * @param {Props} props @param {typeof CHOICES} choices @param {AbortSignal} signal
 */
async function review({ pipeline, file, draft: { text, uploads } }, choices, signal) {
  const { updateTopics, keepDeployed, mode, resend } = choices;
  const ifMissing = (/** @type {ApiError} */ error) => (error.status === 404 ? undefined : Promise.reject(error));
  const applied =
    pipeline === undefined
      ? undefined
      : await get('/v1/pipelines/{pipeline}/file', { pipeline }, { signal }).catch(ifMissing);
  const body = {
    file,
    text,
    plugins: pluginsOf(text, applied?.plugins, keepDeployed ? applied?.deployed : {}, uploads),
  };
  const wishes = { update_topics: updateTopics, ...(mode && { [mode]: true }), ...(resend && { resend }) };
  const plan = await post('/v1/plans', wishes, body, { signal });
  const force = choices.force || plan.needs_force;
  const replaced = plan.pipeline === pipeline ? applied : undefined;
  const losses = lossesOf(plan);
  if (plan.pipeline === pipeline && !applied)
    losses.unshift(`Somebody has deleted ${pipeline} meanwhile. This creates it again.`);
  return {
    applied,
    body,
    plan,
    losses,
    parameters: { ...wishes, force, if_version: replaced?.pipeline_version ?? 0 },
  };
}

/** @param {Props} props */
export function ReviewDialog(props) {
  const { pipeline, draft, setDraft, onClose } = props;
  const [choices, setChoices] = useState(CHOICES);
  const loaded = useLoad((signal) => review(props, choices, signal), [choices, draft], { keep: true });
  // A confirmation holds for one plan only.
  const [confirmed, setConfirmed] = useState(/** @type {unknown} */ (null));
  const { data } = loaded;
  const theirs = data?.applied && withNewlines(data.applied.text);
  if (theirs !== undefined && theirs !== draft.base && theirs !== draft.text)
    return html`<${Conflict} theirs=${theirs} ...${props} />`;

  const errors = data?.plan.problems.filter(isError) ?? [];
  const isOther = data && errors.length === 0 && data.plan.pipeline !== pipeline;
  const isTaken = isOther && data.plan.action !== 'create';
  const hasLosses = Boolean(data?.losses.length) && errors.length === 0 && !isTaken;
  const disabled = !data || loaded.loading || errors.length > 0 || isTaken || (hasLosses && confirmed !== data);
  async function apply() {
    if (!data) return false;
    const outcome = await post('/v1/pipelines', data.parameters, data.body).catch((error) => {
      if (!(error instanceof ApiError && error.status === 409)) throw withProblems(error);
      loaded.refresh();
      throw new Error(`nothing was applied, and the plan was made again: ${error.message}`);
    });
    report(`Applied ${outcome.pipeline}`, newWarnings(outcome.warnings, data.plan.problems), outcome.build);
    // The draft stays, because the build may still fail or be aborted.
    if (outcome.build && isRunning(outcome.build)) return true;
    setDraft(null);
    navigate(href('pipelines', outcome.pipeline));
    return true;
  }
  /** @param {'updateTopics' | 'keepDeployed' | 'resend' | 'force'} name @param {string} label */
  const choice = (name, label) =>
    html`<${Checkbox} label=${label} checked=${choices[name]} onChange=${(/** @type {boolean} */ value) => setChoices({ ...choices, [name]: value })} />`;
  /** @param {NonNullable<typeof data>} data */
  function content(data) {
    const { plan, applied, losses } = data;
    if (errors.length > 0) return html`<p>The text can't be applied.</p><${Problems} problems=${errors} />`;
    if (isTaken) {
      return html`<${Notice} tone="danger" title="A pipeline ${plan.pipeline} exists already">
        Give yours another name, or <a href=${href('pipelines', plan.pipeline, 'edit')} onClick=${onClose}>edit that one</a>.
      <//>`;
    }
    const deployed = Object.keys(applied?.deployed ?? {}).join(', ');
    return html`${isOther && applied && html`<${Notice} title="The name has changed">This creates a second pipeline. ${pipeline} keeps running.<//>`}
      <${Plan} plan=${plan} />
      ${deployed && choice('keepDeployed', `Keep the component that was deployed in place of ${deployed}`)}
      ${
        (choices.updateTopics || plan.drift.some(({ kind, changes }) => kind === 'topic' && changes.length > 0)) &&
        choice('updateTopics', 'Also give existing topics the partitions and settings of the text')
      }
      ${(choices.resend || Boolean(plan.build?.kept_events?.length)) && choice('resend', RESEND)}
      ${(choices.force || (plan.build && !plan.needs_force)) && choice('force', LATE_LOSSES)}
      ${hasLosses && html`<${Consent} verb="apply" losses=${losses} checked=${confirmed === data} disabled=${loaded.loading} onChange=${(/** @type {boolean} */ value) => setConfirmed(value && data)} />`}`;
  }
  const setMode = (/** @type {string} */ mode) => setChoices({ ...choices, mode, resend: false, force: false });
  const title = data?.plan.pipeline ? `Plan for ${data.plan.pipeline}` : 'Plan';
  return html`<${Dialog} wide action="Apply" danger=${hasLosses} onSubmit=${apply} ...${{ title, disabled, onClose }}>
    ${(choices.mode || (data?.applied && !isOther)) && html`<${Select} label="Existing results" options=${MODES} value=${choices.mode} onChange=${setMode} />`}
    <${Async} of=${loaded}>${content}<//>
    ${choices.resend && (errors.length > 0 || !data) && choice('resend', RESEND)}
    ${errors.length > 0 && choices.updateTopics && choice('updateTopics', 'Also change existing topics')}
    ${errors.length > 0 && data && Object.keys(data.applied?.deployed ?? {}).length > 0 && choice('keepDeployed', 'Keep the deployed components')}
  <//>`;
}

/** Returns the lines of `text` that `other` does not have as often. @param {string} text @param {string} other */
function linesOnlyIn(text, other) {
  const counts = new Map();
  for (const line of other.split('\n')) counts.set(line, (counts.get(line) ?? 0) + 1);
  return text.split('\n').flatMap((line, at) => {
    counts.set(line, (counts.get(line) ?? 0) - 1);
    return counts.get(line) < 0 ? [{ line, number: at + 1 }] : [];
  });
}

/** @param {Props & {theirs: string}} props */
function Conflict({ pipeline = '', theirs, draft, setDraft, reload, onClose }) {
  const lines = [
    ...linesOnlyIn(draft.base, theirs).map((line) => ({ ...line, sign: '−', tone: 'danger' })),
    ...linesOnlyIn(theirs, draft.base).map((line) => ({ ...line, sign: '+', tone: 'ok' })),
  ].sort((one, other) => one.number - other.number);
  const takeTheirs = () => {
    setDraft(null);
    reload();
    onClose();
  };
  const keepMine = () => {
    setDraft({ ...draft, base: theirs });
    reload();
  };
  const footer = html`<${Button} kind="ghost" icon="download" onClick=${() => downloadText(pipeline, draft.text)}>Download mine<//>
    <${Button} onClick=${takeTheirs}>Discard mine<//>
    <${Button} kind="danger" onClick=${keepMine}>Plan to replace theirs<//>`;
  return html`<${Dialog} wide title="Somebody has changed ${pipeline}" ...${{ footer, onClose }}>
    <p>They have applied these changes since you began. Your text does not have them, unless you add them to it.</p>
    <pre class="code-block">${
      lines.length === 0
        ? 'Only the order of lines has changed.'
        : lines.map(
            ({ line, number, sign, tone }) =>
              html`<div class="text-${tone}">${String(number).padStart(3)} ${sign} ${line}</div>`,
          )
    }</pre>
  <//>`;
}
