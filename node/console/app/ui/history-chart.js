// A chart of curves from /v1/history, with notes about the parts that are missing.
import { time } from '../lib/format.js';
import { usePoll } from '../lib/load.js';
import { html } from '../vendor/preact.js';
import { Card, Prose } from './card.js';
import { TimeChart } from './chart.js';
import { Async } from './states.js';

/** The history gets a new value after this time. */
export const HISTORY_MS = 10_000;
/** A young node shows at least this many intervals. */
const SPAN_MIN = 30;

/** @typedef {{label: string, values: (number | null)[]}} Line */

/** Returns the last value, unless it is older than two intervals. @param {(number | null)[]} values */
export const newest = (values) => values.at(-1) ?? values.at(-2) ?? null;

/** Says which brokers the sums of a history lack. @param {Api<'History'>} history */
export function missingOf({ missing_brokers: missing }) {
  const note = (/** @type {Api<'MissingBroker'>} */ { broker, until_ms: until }) =>
    until === null
      ? `Without broker ${broker}, which does not answer.`
      : `Without broker ${broker} before ${time(until)}.`;
  return missing.map(note).join(' ');
}

/**
 * `quiet` leaves out the notes. Other properties go to the `TimeChart`.
 * @param {{history: Api<'History'>, lines: Line[], label: string, quiet?: boolean} & Record<string, unknown>} props
 */
export function HistoryChart({ history, lines, quiet, ...rest }) {
  const length = lines[0]?.values.length ?? 0;
  const firsts = lines.map(({ values }) => values.findIndex((value) => value !== null)).filter((at) => at >= 0);
  const first = Math.max(Math.min(...firsts, length - SPAN_MIN), 0);
  // A broker may not have taken its newest sample yet.
  const end = lines.every(({ values }) => values.at(-1) === null) ? length - 1 : length;
  const times = Array.from({ length: end - first }, (_, at) => history.start_ms + (first + at) * history.interval_ms);
  const series = lines.map((line) => ({ ...line, values: line.values.slice(first, end) }));
  const note = !quiet && [history.left_out, missingOf(history)].filter(Boolean).join(' ');
  return html`<div class="stack tight">
    <${TimeChart} times=${times} series=${series} ...${rest} />
    ${note && html`<p class="muted small"><${Prose} text=${note} /></p>`}
  </div>`;
}

/**
 * A card that loads its history. Other properties go to the chart.
 * @param {{title: string, of: ApiParameters, lines: (history: Api<'History'>) => Line[]} & Record<string, unknown>} props
 */
export function HistoryCard({ title, of, lines, ...rest }) {
  const history = usePoll('/v1/history', of, { every: HISTORY_MS });
  const chart = (/** @type {Api<'History'>} */ data) =>
    html`<${HistoryChart} label=${title} history=${data} lines=${lines(data)} ...${rest} />`;
  return html`<${Card} title=${title}><${Async} of=${history}>${chart}<//><//>`;
}
