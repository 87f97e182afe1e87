// Computes the rates of stages from successive answers of /v1/status. Each broker is compared with itself, because
// the sum would jump whenever a broker is missing from an answer.
import { get } from '../../lib/api.js';
import { POLL_MS, useLoad } from '../../lib/load.js';
import { useState } from '../../vendor/preact.js';

/** Rates are averages over this time. */
const WINDOW_MS = 10_500;
/** A shorter time between two answers gives no rate. */
const SPAN_MIN_MS = 500;
/** A lag counts after this time, or at once if it is large. */
const LASTING_MS = 5000;
const LARGE_LAG = 10_000;

/**
 * @typedef {object} Rates per second; null until there are two answers
 * @property {number | null} input
 * @property {number | null} output without dead letters
 * @property {number | null} rejected
 * @property {number | null} cpu the share of one core
 * @property {number | null} throttled the share of the time in which plugins wait for their CPU limit
 * @property {number} lastingLag the least lag within the window
 */

/** @typedef {Api<'Stage'> & {rates: Rates}} LiveStage */
/** @typedef {Omit<Api<'Status'>, 'stages'> & {stages: LiveStage[]}} LiveStatus */
/** @typedef {{at: number, counts: number[], lag: number}} Reading */

/** @param {number[]} values */
export const sum = (values) => values.reduce((all, value) => all + value, 0);

/** @param {Api<'Stage'>} stage @param {Api<'BrokerPart'>} part */
function countsOf(stage, part) {
  const letters = stage.dead_letter && stage.position === 'stream' ? part.records_rejected : 0;
  return [
    part.records_in,
    Math.max(part.records_out - letters, 0),
    part.records_rejected,
    sum(part.plugins.map((plugin) => plugin.cpu_us)) / 1e6,
    sum(part.plugins.map((plugin) => plugin.throttled_us)) / 1e6,
  ];
}

export class Meter {
  /** By pipeline, stage and broker. @type {Map<string, Reading[]>} */
  #readings = new Map();

  /** @param {Api<'Status'>} status @param {number} at in milliseconds @returns {LiveStatus} */
  measure(status, at) {
    for (const [key, readings] of this.#readings) {
      const recent = readings.filter((reading) => at - reading.at <= WINDOW_MS);
      if (recent.length > 0) this.#readings.set(key, recent);
      else this.#readings.delete(key);
    }
    return { ...status, stages: status.stages.map((stage) => ({ ...stage, rates: this.#rates(stage, at) })) };
  }

  /** @param {Api<'Stage'>} stage @param {number} at @returns {Rates} */
  #rates(stage, at) {
    // A sink has read the records that it has not committed yet.
    const lag = Math.max(stage.lag - stage.records_uncommitted, 0);
    const spans = (stage.brokers ?? []).flatMap((part) => {
      const key = `${stage.pipeline}/${stage.stage}/${part.broker}`;
      const counts = countsOf(stage, part);
      const earlier = this.#readings.get(key) ?? [];
      const hasRestarted = earlier.at(-1)?.counts.some((count, index) => count > counts[index]);
      const readings = [...(hasRestarted ? [] : earlier), { at, counts, lag }];
      this.#readings.set(key, readings);
      const seconds = (at - readings[0].at) / 1000;
      if (seconds * 1000 < SPAN_MIN_MS) return [];
      const rates = counts.map((count, index) => (count - readings[0].counts[index]) / seconds);
      return [
        {
          rates,
          lag: seconds * 1000 < LASTING_MS && lag < LARGE_LAG ? 0 : Math.min(...readings.map((reading) => reading.lag)),
        },
      ];
    });
    const [input, output, rejected, cpu, throttled] = [0, 1, 2, 3, 4].map((index) =>
      spans.length > 0 ? sum(spans.map((span) => span.rates[index])) : null,
    );
    const lastingLag = spans.length > 0 ? Math.min(...spans.map((span) => span.lag)) : 0;
    return { input, output, rejected, cpu, throttled, lastingLag };
  }
}

/** Polls the status, and adds the rates. @param {number} every in milliseconds */
export function useLiveStatus(every = POLL_MS) {
  const [meter] = useState(() => new Meter());
  const load = async (/** @type {AbortSignal} */ signal) =>
    meter.measure(await get('/v1/status', {}, { signal }), performance.now());
  return useLoad(load, [], { every });
}
