// Reads a stage's tap, and pairs each input with its outputs. A tap of a fast stage costs the node CPU time, so it is
// opened only for a sample now and then.
import { ApiError, readLines, request } from '../../lib/api.js';
import { useActive } from '../../lib/load.js';
import { useEffect, useState } from '../../vendor/preact.js';

/** @typedef {Api<'TapRecord'>} TapRecord */

/**
 * @typedef {object} Pair
 * @property {number} id
 * @property {TapRecord | null} input null for the outputs of a timer, such as that of a window
 * @property {TapRecord[]} outputs the first of them
 */

/** @typedef {{pairs: Pair[], isSample: boolean, isOpen: boolean, error?: Error}} Tapped */

const PAIRS_MAX = 12;
const OUTPUTS_MAX = 4;
/** With more records between two updates, a stage is fast. */
const RECORDS_PER_UPDATE_MAX = 300;
const UPDATE_MS = 1000;
/** Other brokers close the tap within this time. A stage allows only four at once. */
const SAMPLE_MS = 10_000;
const RETRY_MS = 3000;

/** Collects the newest pairs. An input comes directly before its outputs, which have its offset. */
export class Pairs {
  /** The newest first. @type {Pair[]} */
  list = [];
  #count = 0;
  /** The last pair of each broker. @type {Map<unknown, Pair>} */
  #open = new Map();

  /** @param {TapRecord} record */
  add(record) {
    const last = this.#open.get(record.broker);
    const isOwn = last?.input?.offset === record.offset && last.outputs.length < (last.input.outputs ?? 0);
    if (record.side === 'out' && isOwn) {
      last.outputs.push(record);
      return;
    }
    const pair = {
      id: this.#count++,
      input: record.side === 'in' ? record : null,
      outputs: record.side === 'in' ? [] : [record],
    };
    this.#open.set(record.broker, pair);
    this.list.unshift(pair);
    // Inputs without outputs don't push out all results of a stage that writes few.
    const results = this.list.filter((pair) => pair.outputs.length > 0).length;
    const spared = results <= PAIRS_MAX / 3 ? this.list.findLastIndex((pair) => pair.outputs.length === 0) : -1;
    if (this.list.length > PAIRS_MAX) this.list.splice(spared > 0 ? spared : PAIRS_MAX, 1);
  }

  copy() {
    return this.list.map((pair) => ({ ...pair, outputs: pair.outputs.slice(0, OUTPUTS_MAX) }));
  }
}

/** @param {number} ms @param {AbortSignal} signal */
function delay(ms, signal) {
  return new Promise((resolve) => {
    const end = () => resolve(signal.removeEventListener('abort', end));
    signal.addEventListener('abort', end);
    setTimeout(end, ms);
  });
}

/** @param {ApiParameters} selection the parameters of /v1/tap @param {boolean} isWanted */
export function useTap(selection, isWanted) {
  const key = JSON.stringify(selection);
  const [state, setState] = useState(
    /** @type {Tapped & {key?: string}} */ ({ pairs: [], isSample: false, isOpen: false }),
  );
  const isActive = useActive();
  useEffect(() => {
    if (!isActive || !isWanted) return;
    const abort = new AbortController();
    const pairs = new Pairs();
    let unshown = 0;
    /** @param {Partial<Tapped>} change */
    const update = (change) => {
      if (!abort.signal.aborted) setState((old) => ({ ...old, ...(old.key !== key && { pairs: [] }), key, ...change }));
    };
    const show = () => {
      if (unshown > 0) update({ pairs: pairs.copy(), isSample: unshown > RECORDS_PER_UPDATE_MAX });
      unshown = 0;
    };
    /** Returns the time to wait before the next request. */
    async function read() {
      const response = await request('GET', '/v1/tap', selection, { signal: abort.signal });
      update({ isOpen: true, error: undefined });
      for await (const group of readLines(response, abort.signal)) {
        for (const line of /** @type {Api<'TapLine'>[]} */ (group)) {
          if ('side' in line) pairs.add(line);
          unshown += 'missed' in line ? line.missed : 'side' in line ? 1 : 0;
        }
        if (unshown > RECORDS_PER_UPDATE_MAX) return SAMPLE_MS;
      }
      return RETRY_MS;
    }
    async function run() {
      while (!abort.signal.aborted) {
        const wait = await read().catch((error) => {
          update({ isOpen: false, error });
          return error instanceof ApiError && error.status === 403 ? SAMPLE_MS * 6 : RETRY_MS;
        });
        show();
        await delay(wait, abort.signal);
      }
    }
    run();
    const timer = setInterval(show, UPDATE_MS);
    return () => {
      abort.abort();
      clearInterval(timer);
    };
  }, [key, isActive, isWanted]);
  return state.key === key ? state : { pairs: [], isSample: false, isOpen: false, error: undefined };
}
