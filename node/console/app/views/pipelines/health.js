// Judges stages: their states, and the reasons why they hold a pipeline up.
import { count, duration, percent, sentence } from '../../lib/format.js';
import { Badge } from '../../ui.js';
import { html } from '../../vendor/preact.js';

/** @typedef {import('./meter.js').LiveStage} LiveStage */

/**
 * @typedef {object} Holdup
 * @property {LiveStage} stage
 * @property {'danger' | 'warning'} tone
 * @property {string} label a few words, for the graph
 * @property {string} verb continues a sentence that begins with the stage
 * @property {string} why
 * @property {string} [remedy]
 * @property {number} rank the highest holds things up most
 */

/** A stage that needs less time for its lag keeps up. */
const BEHIND_MIN_S = 5;
/** The share of its threads' time from which a stage is busy. */
const BUSY = 0.6;

/** The states by urgency, each with its tone. @type {Record<string, Tone>} */
const STATES = {
  failed: 'danger',
  waiting: 'warning',
  starting: 'accent',
  running: 'ok',
  paused: 'neutral',
  finished: 'neutral',
  stopped: 'neutral',
};

/** @param {string} state */
export const toneOf = (state) => STATES[state] ?? 'neutral';

/** @param {{state: string}[]} stages */
export function mostUrgent(stages) {
  return Object.keys(STATES).find((state) => stages.some((stage) => stage.state === state)) ?? stages[0]?.state;
}

/** @param {{state: string}} props */
export const StateBadge = ({ state }) => html`<${Badge} dot tone=${toneOf(state)}>${state}<//>`;

/** The state of a whole pipeline. @param {{stages: LiveStage[], isBroken: boolean}} props */
export function PipelineBadge({ stages, isBroken }) {
  if (isBroken) return html`<${Badge} dot tone="danger">not running<//>`;
  const state = mostUrgent(stages) ?? 'starting';
  if (state !== 'running') return html`<${StateBadge} state=${state} />`;
  const streams = stages.filter((stage) => stage.position === 'stream');
  const paused = streams.filter((stage) => stage.state === 'paused').length;
  // Ingests and views can't be paused.
  if (paused > 0 && paused === streams.length) return html`<${StateBadge} state="paused" />`;
  const trouble = paused > 0 ? 'partly paused' : holdupsOf(stages).length > 0 && 'behind';
  return trouble ? html`<${Badge} dot tone="warning">${trouble}<//>` : html`<${StateBadge} state=${state} />`;
}

/** Returns `stage`, `source`, `sink`, `ingest` or `view`. @param {Api<'Stage'>} stage */
export const kindOf = (stage) => stage.runner ?? (stage.position === 'stream' ? 'stage' : stage.position);

/** @param {string} text */
const ended = (text) => sentence(text).replace(/[^.]$/, '$&.');

/** @param {LiveStage} stage @returns {[why: string, remedy: string]} */
function causeOfLag(stage) {
  const { cpu, throttled, input } = stage.rates;
  if (stage.state_partitions?.some((partition) => partition.restoring !== null)) {
    return ['It restores its state.', 'It continues when the state is complete.'];
  }
  const table = stage.tables?.find((table) => table.behind > 0);
  if (table) return [`It loads its table ${table.name}.`, 'It continues when the table is complete.'];
  if (throttled) return ['It waits because of a CPU limit.', 'Raise `cpu_percent_max` of its plugin or its prefix.'];
  if (cpu && cpu >= BUSY * stage.parallelism * (stage.brokers?.length ?? 1)) {
    return [`Its plugins use ${percent(cpu)} of a core.`, 'Raise its `parallelism`, or make the plugin faster.'];
  }
  if (!input) return ['It has committed nothing in the last seconds.', 'Look at its log.'];
  const remedy = 'If the lag does not fall, raise its `parallelism`.';
  return ['Its plugins use little CPU time, so it waits for something else, such as a disk or a host.', remedy];
}

/** Returns null if the stage keeps up. @param {LiveStage} stage @returns {Holdup | null} */
export function holdupOf(stage) {
  const waiting = `${count(stage.lag, 'record')} ${stage.lag === 1 ? 'waits' : 'wait'}.`;
  const reason = ended(stage.reason ?? 'its log may have the reason');
  if (stage.state === 'failed') {
    const place = stage.topic ? ` It stopped at ${stage.topic}-${stage.partition}, offset ${stage.offset}.` : '';
    const remedy = 'Mend the cause or set `on_error`, and apply the pipeline again.';
    return { stage, tone: 'danger', label: 'Failed', verb: 'has failed', why: reason + place, remedy, rank: 4e15 };
  }
  if (stage.state === 'waiting') {
    return { stage, tone: 'warning', label: 'Waiting', verb: 'is waiting', why: reason, rank: 3e15 };
  }
  if (stage.state === 'paused' && stage.reason) {
    return { stage, tone: 'warning', label: 'Paused', verb: 'is paused', why: reason, rank: 2e15 + stage.lag };
  }
  if (stage.state === 'paused' && stage.lag > 0) {
    const remedy = 'Resume it to continue.';
    return { stage, tone: 'warning', label: 'Paused', verb: 'is paused', why: waiting, remedy, rank: 2e15 + stage.lag };
  }
  const { input, lastingLag } = stage.rates;
  if (stage.state !== 'running' || lastingLag === 0 || lastingLag < BEHIND_MIN_S * (input ?? 0)) return null;
  // A sink that collects records for a file commits rarely.
  if (lastingLag < stage.records_uncommitted) return null;
  const seconds = input ? stage.lag / input : 1e15;
  const [cause, remedy] = causeOfLag(stage);
  const label = input ? `${duration(Math.round(seconds) * 1000)} behind` : 'Stalled';
  const verb = input ? `is ${label}` : 'has stalled';
  return { stage, tone: 'warning', label, verb, why: `${waiting} ${cause}`, remedy, rank: seconds };
}

/** Returns the holdups, the worst first. @param {LiveStage[]} stages */
export const holdupsOf = (stages) => stages.flatMap((stage) => holdupOf(stage) ?? []).sort((a, b) => b.rank - a.rank);
