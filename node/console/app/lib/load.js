// Hooks that load data for a view. They ask for nothing while the tab is hidden or the login has expired, and they
// recover by themselves when the node answers again.
import { useCallback, useEffect, useLayoutEffect, useRef, useState } from '../vendor/preact.js';
import { ApiError, get, loginExpired } from './api.js';
import { Store, useStore } from './store.js';

export const POLL_MS = 3000;

const visible = new Store(!document.hidden);
document.addEventListener('visibilitychange', () => visible.set(!document.hidden));

/** Returns true while a view may send requests. An effect that opens a stream depends on this. */
export function useActive() {
  const isVisible = useStore(visible);
  return !useStore(loginExpired) && isVisible;
}

/**
 * @template T
 * @typedef {object} Loaded
 * @property {T | undefined} data the last answer; it stays while the node does not answer
 * @property {ApiError | undefined} error the failure of the last request
 * @property {boolean} loading true until the first answer or failure for these dependencies
 * @property {() => void} refresh loads again at once
 */

/**
 * @typedef {object} LoadOptions
 * @property {number} [every] milliseconds between an answer and the next request; 0 loads once
 * @property {boolean} [keep] keeps the old data while that of new dependencies loads, as for a search
 */

/** @param {ApiError} error */
const mayPass = (error) => error.status === 0 || error.status === 401 || error.status >= 500;

/**
 * Calls `load` whenever the dependencies change.
 * @template T
 * @param {((signal: AbortSignal) => Promise<T>) | null} load null loads nothing
 * @param {unknown[]} dependencies values that JSON can express
 * @param {LoadOptions} [options]
 * @returns {Loaded<T>}
 */
export function useLoad(load, dependencies, { every = 0, keep = false } = {}) {
  const key = JSON.stringify([load !== null, dependencies]);
  const [state, setState] = useState(/** @type {{key?: string, data?: T, error?: ApiError}} */ ({}));
  const [round, setRound] = useState(0);
  const finished = useRef('');
  const latest = useRef(load);
  latest.current = load;
  const isActive = useActive();

  // An ordinary effect would wait until the browser has drawn the empty view.
  useLayoutEffect(() => {
    if (!isActive || !latest.current || (!every && finished.current === round + key)) return;
    finished.current = '';
    const abort = new AbortController();
    let timer = 0;
    async function run() {
      let wait = every;
      try {
        const data = await latest.current?.(abort.signal);
        if (abort.signal.aborted) return;
        finished.current = round + key;
        setState({ key, data });
      } catch (thrown) {
        if (abort.signal.aborted) return;
        if (!(thrown instanceof ApiError)) reportError(thrown);
        const error = thrown instanceof ApiError ? thrown : new ApiError(400, String(thrown));
        if (mayPass(error)) wait = Math.min(every || POLL_MS, POLL_MS);
        setState((old) => ({ key, error, data: mayPass(error) && old.key === key ? old.data : undefined }));
      }
      if (wait) timer = setTimeout(run, wait);
    }
    run();
    return () => {
      abort.abort();
      clearTimeout(timer);
    };
  }, [key, round, isActive, every]);

  const refresh = useCallback(() => setRound((count) => count + 1), []);
  const isCurrent = state.key === key;
  return {
    data: isCurrent || keep ? state.data : undefined,
    error: isCurrent ? state.error : undefined,
    loading: load !== null && !isCurrent,
    refresh,
  };
}

/**
 * Gets a route once.
 * @template {ApiPath<'get'>} P
 * @param {P | null} path @param {ApiParameters} [parameters] @param {LoadOptions} [options]
 * @returns {Loaded<ApiAnswer<'get', P>>}
 */
export function useGet(path, parameters, options) {
  return useLoad(path && ((signal) => get(path, parameters, { signal })), [path, parameters], options);
}

/** Gets a route every few seconds. @type {typeof useGet} */
export const usePoll = (path, parameters, options) => useGet(path, parameters, { every: POLL_MS, ...options });

/**
 * Returns a function that waits until a value has loaded.
 * @template T
 * @param {T | undefined} value
 * @returns {() => Promise<T>}
 */
export function useAwaited(value) {
  const waiting = useRef(/** @type {((value: T) => void)[]} */ ([]));
  useLayoutEffect(() => {
    if (value !== undefined) for (const resolve of waiting.current.splice(0)) resolve(value);
  }, [value]);
  return async () => value ?? new Promise((resolve) => waiting.current.push(resolve));
}

/**
 * Calls `action` once the dependencies have not changed for `ms`.
 * @param {(() => void) | false} action @param {number} ms @param {unknown[]} dependencies
 */
export function useTimeout(action, ms, dependencies) {
  useEffect(() => {
    const timer = action ? setTimeout(action, ms) : undefined;
    return () => clearTimeout(timer);
  }, dependencies);
}

/**
 * Wraps a change that the user asks for. `run` returns undefined if the action fails or is already running.
 * @template {unknown[]} A @template R
 * @param {(...args: A) => Promise<R>} action
 */
export function useAction(action) {
  const [state, setState] = useState(/** @type {{busy: boolean, error?: Error}} */ ({ busy: false }));
  const isRunning = useRef(false);
  /** @param {A} args */
  async function run(...args) {
    if (isRunning.current) return undefined;
    isRunning.current = true;
    setState({ busy: true });
    try {
      const result = await action(...args);
      setState({ busy: false });
      return result;
    } catch (error) {
      setState({ busy: false, error: /** @type {Error} */ (error) });
      return undefined;
    } finally {
      isRunning.current = false;
    }
  }
  return { ...state, run };
}
