// Shows what the stage under the cursor makes of some records, while its text is typed.
import { post } from '../../lib/api.js';
import { count, number, sentence } from '../../lib/format.js';
import { useLoad } from '../../lib/load.js';
import { payloadOf } from '../../lib/payload.js';
import { Badge, Button, Empty, ErrorNotice, Loading, Notice, Prose, Segmented, Select, TextArea } from '../../ui.js';
import { Preview } from '../../ui/record.js';
import { html, useMemo, useRef, useState } from '../../vendor/preact.js';
import { placeAt } from './place.js';
import { isError } from './problems.js';
import { newestRecords, typedRecords } from './samples.js';

const TEXT_MAX = 2000;
const OUTPUTS_MAX = 20;

/** @typedef {import('./place.js').Place} Place */
/** @typedef {import('./samples.js').Sample} Sample */
/** @typedef {{file: ApiBody<'post', '/v1/pipelines'>, problems: Api<'FileProblem'>[]}} Checked */

/** @param {{text: string, cursor: number, checked?: Checked, isRefused: boolean, samples: string}} props */
export function Trial({ text, cursor, checked, isRefused, samples }) {
  const before = useRef(/** @type {Place | undefined} */ (undefined));
  const place = useMemo(() => placeAt(text, cursor, before.current), [text, cursor]);
  before.current = place;
  const [typed, setTyped] = useState(samples);
  return html`<section class="card trial" aria-label="Trial">
    ${
      place
        ? html`<${StageTrial} key=${place.stage} isCurrent=${checked?.file.text === text} ...${{ place, checked, isRefused, typed, setTyped }} />`
        : html`<${Empty} icon="stage" title="Try a stage on real records">Add one, and you see its results here while you type.<//>`
    }
  </section>`;
}

/**
 * @param {{place: Place, checked?: Checked, isCurrent: boolean, isRefused: boolean,
 *   typed: string, setTyped: (text: string) => void}} props
 */
function StageTrial({ place, checked, isCurrent, isRefused, typed, setTyped }) {
  const [chosen, setChosen] = useState({ source: '', topic: '' });
  const isValid = checked && !checked.problems.some(isError);
  // The last text without errors is tried, so that the results stay while a word is incomplete.
  const lastValid = useRef(/** @type {{file: Checked['file'], place: Place} | undefined} */ (undefined));
  if (isValid && isCurrent) lastValid.current = { file: checked.file, place };
  const { file, place: { topics, index, plugins } = place } = lastValid.current ?? {};
  const topic = topics.includes(chosen.topic) ? chosen.topic : topics[0];
  const newest = useLoad(file && topic ? (signal) => newestRecords(topic, signal) : null, [topic]);
  const isTyped = chosen.source ? chosen.source === 'typed' : newest.data?.records.length === 0 && typed !== '';
  const records = isTyped ? typedRecords(typed, topic) : (newest.data?.records ?? []);
  const request = file && { ...file, stage: place.stage, skip_plugins: isTyped ? index : 0, records };
  const tried = useLoad(
    request && records.length > 0
      ? async (signal) => ({ records, ...(await post('/v1/trials', {}, request, { signal })) })
      : null,
    [request],
    { keep: true },
  );
  /** @param {Partial<typeof chosen>} changes */
  const choose = (changes) => setChosen({ ...chosen, ...changes });
  const error = tried.error ?? (isTyped ? undefined : newest.error);
  const isStale = checked && !isValid;
  function results() {
    if (error) return html`<div class="trial-notes"><${ErrorNotice} error=${error} /></div>`;
    if (!file && isRefused)
      return html`<${Empty} icon="lock" title="The node has not checked the text">The node must check it before you can try a stage.<//>`;
    if (!file && isStale)
      return html`<${Empty} icon="warning" title="The text has errors">Correct them to see the results of this stage.<//>`;
    if (records.length > 0 && tried.data) return html`<${Results} tried=${tried.data} isTyped=${isTyped} />`;
    if (records.length > 0 || (!isTyped && !newest.data)) return html`<${Loading} />`;
    const own = html`<${Button} small onClick=${() => choose({ source: 'typed' })}>Type your own<//>`;
    return !isTyped && html`<${Empty} icon="topic" title="${topic} has no records to try" actions=${own} />`;
  }
  return html`<header class="editor-bar">
      <h2 class="grow truncate"><span class="muted">Trial of</span> ${place.stage}</h2>
      ${isStale && file && html`<${Badge} tone="warning">Before the error<//>`}
      ${topics.length > 1 && html`<${Select} label="Input" hideLabel options=${topics} value=${topic} onChange=${(/** @type {string} */ topic) => choose({ topic })} />`}
      ${!isTyped && html`<${Button} small kind="ghost" icon="refresh" label="Read the newest records again" onClick=${newest.refresh} />`}
      <${Segmented} label="Records" value=${isTyped ? 'typed' : 'newest'} options=${[
        ['newest', 'Newest records'],
        ['typed', 'Your own'],
      ]}
        onChange=${(/** @type {string} */ source) => choose({ source })} />
    </header>
    <div class="trial-body" tabindex="0" role="group" aria-label="Inputs and outputs" aria-busy=${tried.loading || !isCurrent}>
      <div class="trial-notes stack tight">
        ${
          isTyped &&
          html`<${TextArea} mono rows="3" label="Your records" hideLabel value=${typed} onChange=${setTyped}
          hint="One value in each line, 100 at most${index > 0 ? `, as ${plugins[index]} gets them` : ''}." />`
        }
        ${!isTyped && place.section === 'ingests' && html`<${Notice}>If this ingest runs already, the stored records have passed it before.<//>`}
        ${
          !isTyped &&
          newest.data &&
          newest.data.leftOut > 0 &&
          html`<${Notice}>This leaves out ${count(newest.data.leftOut, 'record')}. A trial takes 1.5 MiB in all, and no header with a binary name.<//>`
        }
      </div>
      ${results()}
    </div>`;
}

/** @param {{tried: Api<'TrialOutcome'> & {records: Sample[]}, isTyped: boolean}} props */
function Results({ tried: { records, results, not_run, warnings }, isTyped }) {
  const [stateful, ...later] = not_run;
  return html`<div class="trial-notes stack tight">
      ${
        stateful &&
        html`<${Notice}>
        <b>${stateful}</b> keeps state, so a trial ends before it: the outputs are the records that it gets.
        ${later.length > 0 && ` To try ${later.join(' or ')}, put the cursor there and type your own records.`}
      <//>`
      }
      ${warnings.map((text) => html`<${Notice}>${sentence(text)}.<//>`)}
    </div>
    <table class="trial-results" aria-label="Results">
      <thead><tr><th scope="col">Input</th><th scope="col">Output</th></tr></thead>
      <tbody>
        ${records.map(
          (record, at) => html`<tr>
            <td><${Record} record=${record} place=${!isTyped && `${record.topic} ${record.partition}:${record.offset}`} /></td>
            <td><${Result} result=${results[at]} /></td>
          </tr>`,
        )}
      </tbody>
    </table>`;
}

/** @param {{result: Api<'TrialResult'>}} props */
function Result({ result: { outputs, rejected, failed } }) {
  const reason = rejected ?? failed;
  if (reason != null) {
    return html`<${Badge} tone="danger">${rejected == null ? 'Failed' : 'Rejected'}<//>
      <p class="small trial-reason"><${Prose} text=${sentence(reason)} /></p>`;
  }
  if (outputs.length === 0) return html`<${Badge}>Dropped<//>`;
  return html`${outputs.slice(0, OUTPUTS_MAX).map((record) => html`<${Record} record=${record} place=${record.topic} />`)}
  ${outputs.length > OUTPUTS_MAX && html`<p class="muted small">and ${number(outputs.length - OUTPUTS_MAX)} more</p>`}`;
}

/** @param {import('../../lib/payload.js').KeyAndValue} fields @param {'key' | 'value'} name @param {number} [length] */
const shown = (fields, name, length) => html`<${Preview} payload=${payloadOf(fields, name)} length=${length} />`;

/**
 * @param {{record: import('../../ui/record.js').AnyRecord, place?: string | false | null}} props
 */
function Record({ record, place }) {
  const facts = [
    place,
    payloadOf(record, 'key') !== null && html`key ${shown(record, 'key')}`,
    ...(record.headers ?? [])
      .slice(0, OUTPUTS_MAX)
      .map((header) => html`${shown(header, 'key')}: ${shown(header, 'value')}`),
  ];
  return html`<div class="trial-record">
    <p class="trial-facts muted small">${facts.map((fact) => fact && html`<span>${fact}</span>`)}</p>
    <pre>${shown(record, 'value', TEXT_MAX)}</pre>
  </div>`;
}
