// Finds the whole lag of slow stages. A stage reports its lag up to the end that its last fetch has seen, and a slow
// one works on that fetch for a long time. Its group knows the present end.
import { ApiError, get } from '../../lib/api.js';

/** @typedef {import('./meter.js').LiveStage} LiveStage */

/** The groups that are asked for at a time, those of the busiest stages. */
const GROUPS_MAX = 3;
const FRESH_MS = 5000;

/** @param {LiveStage} stage */
const loadOf = ({ rates }) => (rates.cpu ?? 0) + (rates.throttled ?? 0);

export class Backlogs {
  /** The last lags of each group. @type {Map<string, {at: number, lags: number[]}>} */
  #known = new Map();
  /** @type {Set<string>} */
  #refused = new Set();

  /** Raises the lags of stages that have had one for a while. @param {LiveStage[]} stages @param {AbortSignal} signal */
  async correct(stages, signal) {
    const slow = stages
      .filter(
        ({ state, group, rates }) => state === 'running' && group && rates.lastingLag > 0 && !this.#refused.has(group),
      )
      .sort((a, b) => loadOf(b) - loadOf(a))
      .slice(0, GROUPS_MAX);
    this.#known = new Map([...this.#known].filter(([group]) => slow.some((stage) => stage.group === group)));
    await Promise.all(slow.map(({ group }) => this.#refresh(group, signal)));
    for (const stage of slow) {
      const lags = this.#known.get(stage.group)?.lags;
      if (!lags) continue;
      stage.lag = Math.max(stage.lag, lags[0]);
      stage.rates.lastingLag = Math.max(stage.rates.lastingLag, Math.min(...lags) - stage.records_uncommitted);
    }
  }

  /** @param {string} name @param {AbortSignal} signal */
  async #refresh(name, signal) {
    const known = this.#known.get(name);
    if (known && performance.now() - known.at < FRESH_MS) return;
    try {
      const { lag } = await get('/v1/group', { name }, { signal });
      if (lag != null) this.#known.set(name, { at: performance.now(), lags: [lag, known?.lags[0] ?? lag] });
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      if (error.status === 403) this.#refused.add(name);
      this.#known.delete(name);
    }
  }
}
