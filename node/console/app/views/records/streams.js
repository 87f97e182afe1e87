// The two streams of the record browser: a topic that is followed, and a search. Both close while the tab is hidden,
// and continue at their cursor.
import { ApiError, lines } from '../../lib/api.js';
import { useActive } from '../../lib/load.js';
import { useEffect, useRef, useState } from '../../vendor/preact.js';

/** @typedef {{record: Api<'TopicRecord'>} | {missed: number}} Row */

/** The most rows of a live list, and the matches that one request of a search finds. */
const LIVE_ROWS = 200;
const MATCHES = 100;
const RETRY_MS = 2000;

/** @param {unknown} error */
const mayPass = (error) => error instanceof ApiError && [0, 401, 503].includes(error.status);

/**
 * Returns the rows of a page of newest records, with the records after it on top. Nothing is added while `isPaused`.
 * @param {ApiParameters} topic @param {Api<'RecordPage'> | undefined} page @param {boolean} isPaused
 */
export function useLive(topic, page, isPaused) {
  const start = () => ({
    page,
    cursor: page?.newer,
    rows: /** @type {Row[]} */ (page?.records.map((record) => ({ record })) ?? []),
    problem: '',
  });
  const state = useRef(start());
  if (state.current.page !== page) state.current = start();
  const [, render] = useState({});
  const isActive = useActive();

  useEffect(() => {
    if (!page || isPaused || !isActive) return;
    const live = state.current;
    const abort = new AbortController();
    let timer = 0;
    async function follow() {
      /** @type {Row[]} The rows count when their cursor has arrived, so that a broken stream repeats none. */
      let pending = [];
      try {
        for await (const batch of lines('/v1/topics/{name}/follow', { ...topic, cursor: live.cursor }, abort)) {
          for (const line of batch) {
            if ('cursor' in line) {
              Object.assign(live, { cursor: line.cursor, problem: '' });
              live.rows = [...pending.reverse(), ...live.rows].slice(0, LIVE_ROWS);
              pending = [];
            } else if ('record' in line || 'missed' in line) pending.push(line);
            else if ('waiting' in line) live.problem = line.waiting;
            else if ('error' in line) live.problem = line.error;
          }
          render({});
        }
      } catch (error) {
        if (abort.signal.aborted) return;
        // The frame reports a node that does not answer.
        live.problem = error instanceof ApiError && error.status > 0 ? error.message : '';
        render({});
        if (!mayPass(error)) return;
      }
      timer = setTimeout(follow, RETRY_MS);
    }
    follow();
    return () => {
      abort.abort();
      clearTimeout(timer);
    };
  }, [page, isPaused, isActive]);
  return state.current;
}

/**
 * @typedef {object} Search
 * @property {Row[]} rows
 * @property {Api<'SearchProgress'> | undefined} progress of all requests together
 * @property {boolean} isRunning
 * @property {Error} [error]
 */

/** @param {Api<'SearchProgress'> | undefined} before @param {Api<'SearchProgress'>} now */
function added(before, now) {
  const sum = { ...now, first_failure: before?.first_failure ?? now.first_failure };
  for (const name of /** @type {const} */ (['records', 'bytes', 'matches', 'failed', 'offsets_done'])) {
    sum[name] += before?.[name] ?? 0;
  }
  return sum;
}

/** Runs one search for as long as its component lives. @param {ApiParameters} parameters */
export function useSearch(parameters) {
  const [search, setSearch] = useState(/** @type {Search} */ ({ rows: [], progress: undefined, isRunning: true }));
  const isActive = useActive();

  useEffect(() => {
    if (!search.isRunning || !isActive) return;
    const abort = new AbortController();
    const before = search.progress;
    async function run() {
      /** @type {Row[]} */
      let pending = [];
      const asked = { ...parameters, limit: MATCHES, cursor: before?.cursor };
      for await (const batch of lines('/v1/topics/{name}/search', asked, abort)) {
        for (const line of batch) {
          if ('record' in line) pending.push(line);
          if ('error' in line) throw new Error(line.error);
          if (!('progress' in line)) continue;
          const [found, progress] = [pending, added(before, line.progress)];
          setSearch((old) => ({ rows: [...old.rows, ...found], progress, isRunning: old.isRunning && !progress.end }));
          pending = [];
        }
      }
    }
    run().catch((error) => abort.signal.aborted || setSearch((old) => ({ ...old, isRunning: false, error })));
    return () => abort.abort();
  }, [search.isRunning, isActive]);

  /** @param {boolean} isRunning */
  const setRunning = (isRunning) => setSearch((old) => ({ ...old, isRunning, error: undefined }));
  return { ...search, setRunning };
}
