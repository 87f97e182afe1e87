// The dialog that shows the dry run of a build, and starts it.
import { dateTime } from '../../lib/format.js';
import { useGet, useLoad } from '../../lib/load.js';
import { Checkbox, Dialog, ErrorNotice, Input, Loading, Select } from '../../ui.js';
import { html, useState } from '../../vendor/preact.js';
import { BuildFacts, LATE_LOSSES, RESEND } from './build.js';
import { report } from './change.js';
import { Consent, newWarnings, problemText, withProblems } from './problems.js';

/**
 * @typedef {object} Props
 * @property {string} pipeline
 * @property {string} title
 * @property {string} done the message after the switch
 * @property {(options: import('./build.js').Options, stage?: string) =>
 *   Promise<{build?: Api<'Build'> | null, warnings?: Api<'FileProblem'>[]}>} send
 * @property {string[]} [stages] those among which the user may choose
 * @property {string} [usualStart] the node's choice, if that is not the beginning
 * @property {() => void} [onChanged]
 * @property {() => void} onClose
 */

/** @param {Props} props */
export function RebuildDialog({ pipeline, title, done, send, stages = [], usualStart, onChanged, onClose }) {
  const [choices, setChoices] = useState({ stage: '', start: usualStart ? '' : 'beginning', time: '', resend: false });
  const [hold, setHold] = useState(false);
  // A consent holds for one dry run only.
  const [accepted, setAccepted] = useState(/** @type {unknown} */ (null));
  const { stage, start, time, resend } = choices;
  const checkpoints = useGet('/v1/pipelines/{pipeline}/checkpoints', { pipeline }).data ?? [];
  const since = start === 'time' ? Date.parse(time) : start === 'beginning' ? 0 : undefined;
  const options = { since_ms: since, checkpoint: Number(start) || undefined, ...(resend && { resend }) };
  const ask = (/** @type {{dry_run?: boolean, hold?: boolean, force?: boolean}} */ more) =>
    send({ dry_run: false, hold: false, force: false, ...options, ...more }, stage || undefined);
  const isComplete = !Number.isNaN(since);
  const dryRun = useLoad(isComplete ? () => ask({ dry_run: true }) : null, [choices]);
  const build = dryRun.data?.build;
  const losses = build?.warnings ?? [];
  const force = Boolean(build) && accepted === build;
  async function rebuild() {
    const outcome = await ask({ hold, force }).catch((error) => {
      dryRun.refresh();
      throw withProblems(error);
    });
    report(done, newWarnings(outcome.warnings, losses), outcome.build);
    onChanged?.();
  }
  const choose = (/** @type {keyof typeof choices} */ name) => (/** @type {string | boolean} */ value) =>
    setChoices({ ...choices, [name]: value });
  const accept = (/** @type {boolean} */ value) => setAccepted(value && build);
  const starts = [
    ...(usualStart ? [['', usualStart]] : []),
    ['beginning', 'The beginning'],
    ['time', 'The last checkpoint before a time'],
    ...checkpoints
      .filter(({ problem }) => !problem)
      .toReversed()
      .map((of) => [`${of.id}`, `Checkpoint ${of.id}, ${dateTime(of.time_ms)}${of.is_replaced ? ' (replaced)' : ''}`]),
  ];
  const disabled = !build || (losses.length > 0 && !force);
  return html`<${Dialog} action="Rebuild" danger=${losses.length > 0} onSubmit=${rebuild} ...${{ title, disabled, onClose }}>
    <p>This computes the results again beside the running version, and then writes the rows that differ.</p>
    ${stages.length > 1 && html`<${Select} label="Stage" hint="With the stages that depend on it" options=${[['', 'All stages'], ...stages]} value=${stage} onChange=${choose('stage')} />`}
    <${Select} label="Start from" options=${starts} value=${start} onChange=${choose('start')} />
    ${start === 'time' && html`<${Input} label="Time" hint="In your time zone" type="datetime-local" step="1" value=${time} onChange=${choose('time')} />`}
    <div class="stack tight">
      <${Checkbox} label="Hold before the switch, and show the rows that differ" checked=${hold} onChange=${setHold} />
      ${(resend || Boolean(build?.kept_events?.length)) && html`<${Checkbox} label=${RESEND} checked=${resend} onChange=${choose('resend')} />`}
      ${build && losses.length === 0 && html`<${Checkbox} label=${LATE_LOSSES} checked=${force} onChange=${accept} />`}
    </div>
    ${dryRun.loading && html`<${Loading} rows=${3} />`}
    <${ErrorNotice} error=${dryRun.error && withProblems(dryRun.error)} />
    ${build && html`<div class="stack tight"><h3>Dry run</h3><${BuildFacts} build=${build} /></div>`}
    ${losses.length > 0 && html`<${Consent} verb="rebuild" losses=${losses.map(problemText)} checked=${force} onChange=${accept} />`}
  <//>`;
}
