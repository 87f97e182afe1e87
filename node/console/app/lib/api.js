// The client of the node's HTTP API. Paths are spelled as in the OpenAPI document, so that tsc knows the answers:
// `get('/v1/topics/{name}', { name })`. Parameters that the path does not name go into the query.
import { parseExact } from './exact.js';
import { stored } from './storage.js';
import { Store } from './store.js';

/** After this time without an answer, a probe finds out whether the request is slow or the node hangs. */
const PATIENCE_MS = 4000;
/** A POST to these routes can be repeated without harm. */
const REPEATABLE = [
  '/v1/login',
  '/v1/pipelines/validate',
  '/v1/plans',
  '/v1/plugins',
  '/v1/sql',
  '/v1/sql/pipeline',
  '/v1/trials',
];
const NO_ANSWER = 'the node does not answer';
const NO_OUTCOME = `${NO_ANSWER}, but the request may have taken effect: check that before you repeat it`;

export const token = new Store(stored('token'));
/** False from a request that the node did not answer, until one that it did. */
export const reachable = new Store(true);
/** True from a 401 until the next login. */
export const loginExpired = new Store(false);

export class ApiError extends Error {
  /**
   * @param {number} status 0 if the node did not answer
   * @param {string} message
   * @param {Api<'FileProblem'>[]} problems
   * @param {boolean} needsSignature
   */
  constructor(status, message, problems = [], needsSignature = false) {
    super(message);
    this.status = status;
    this.problems = problems;
    this.needsSignature = needsSignature;
  }
}

/**
 * @typedef {object} Options
 * @property {unknown} [body] sent as JSON, unless it is a Blob, an ArrayBuffer or a view of one
 * @property {Record<string, string>} [headers]
 * @property {AbortSignal} [signal]
 */

/** Returns a relative URL. @param {string} path @param {ApiParameters} parameters */
export function urlOf(path, parameters = {}) {
  const rest = new Map(Object.entries(parameters));
  const filled = path.slice(1).replace(/\{(\w+)\}/g, (_, name) => {
    rest.delete(name);
    return encodeURIComponent(String(parameters[name]));
  });
  const query = new URLSearchParams();
  rest.forEach((value, name) => value != null && query.set(name, String(value)));
  return query.size > 0 ? `${filled}?${query}` : filled;
}

/**
 * Returns the response to a request that succeeded, and throws an ApiError otherwise.
 * @param {string} method @param {string} path @param {ApiParameters} [parameters] @param {Options} [options]
 */
export async function request(method, path, parameters, { body, headers, signal } = {}) {
  const sentToken = token.value;
  const isRaw = body instanceof Blob || body instanceof ArrayBuffer || ArrayBuffer.isView(body);
  const isJson = body !== undefined && !isRaw;
  const silence = silenceOf(method, path, parameters);
  const watchdog = setTimeout(probe, PATIENCE_MS);
  const response = await fetch(urlOf(path, parameters), {
    method,
    signal,
    cache: 'no-store',
    body: isJson ? JSON.stringify(body) : /** @type {BodyInit | undefined} */ (body),
    headers: {
      // With this header, the node's 401 does not make the browser ask for a password.
      'x-requested-with': 'millstream-console',
      ...(isJson && { 'content-type': 'application/json' }),
      ...(sentToken && { authorization: `Bearer ${sentToken}` }),
      ...headers,
    },
  })
    .finally(() => clearTimeout(watchdog))
    .catch((error) => lost(error, signal, silence));
  if (response.ok) {
    reachable.set(true);
    return response;
  }
  const refusal = await response.json().catch(() => null);
  // The schema registry has Confluent's form of errors.
  const reason = refusal?.error_code ? refusal.message : refusal?.error;
  // A proxy answers in this way for a node that is down.
  if (!reason && response.status >= 502) lost(null, undefined, silence);
  reachable.set(true);
  if (response.status === 401 && !headers?.authorization && sentToken === token.value) loginExpired.set(true);
  const message = reason ?? `the answer is ${response.status} ${response.statusText}`;
  throw new ApiError(response.status, message, refusal?.problems, refusal?.needs_signature);
}

/** Finds out whether the node answers, and sets `reachable`. */
export async function probe() {
  const options = /** @type {const} */ ({ cache: 'no-store', signal: AbortSignal.timeout(PATIENCE_MS) });
  const response = await fetch('healthz', options).catch(() => null);
  reachable.set(response !== null && response.status < 500);
}

/** Returns the message for a lost answer. @param {string} method @param {string} path @param {ApiParameters} [parameters] */
const silenceOf = (method, path, parameters) =>
  method === 'GET' || REPEATABLE.includes(path) || parameters?.dry_run ? NO_ANSWER : NO_OUTCOME;

/** @param {unknown} error @param {AbortSignal} [signal] @returns {never} */
function lost(error, signal, message = NO_ANSWER) {
  if (signal?.aborted) throw error;
  reachable.set(false);
  throw new ApiError(0, message);
}

/** @param {string} method @param {string} path @param {ApiParameters} [parameters] @param {Options} [options] */
async function json(method, path, parameters, options) {
  const response = await request(method, path, parameters, options);
  const text = await response
    .text()
    .catch((error) => lost(error, options?.signal, silenceOf(method, path, parameters)));
  return text === '' ? null : parseExact(text);
}

/** @type {<P extends ApiPath<'get'>>(path: P, parameters?: ApiParameters, options?: Options) => Promise<ApiAnswer<'get', P>>} */
export const get = (path, parameters, options) => json('GET', path, parameters, options);

/** @type {<P extends ApiPath<'post'>>(path: P, parameters?: ApiParameters, body?: ApiBody<'post', P> | Blob, options?: Options) => Promise<ApiAnswer<'post', P>>} */
export const post = (path, parameters, body, options) => json('POST', path, parameters, { body, ...options });

/** @type {<P extends ApiPath<'put'>>(path: P, parameters?: ApiParameters, body?: ApiBody<'put', P> | Blob, options?: Options) => Promise<ApiAnswer<'put', P>>} */
export const put = (path, parameters, body, options) => json('PUT', path, parameters, { body, ...options });

/** @type {<P extends ApiPath<'delete'>>(path: P, parameters?: ApiParameters, options?: Options) => Promise<ApiAnswer<'delete', P>>} */
export const del = (path, parameters, options) => json('DELETE', path, parameters, options);

/**
 * Yields the lines of a stream of JSON lines, in the groups in which they arrive. Leaving the loop closes the stream.
 * @template {ApiPath<'get'>} P
 * @param {P} path @param {ApiParameters} [parameters] @param {Options} [options]
 * @returns {AsyncGenerator<ApiAnswer<'get', P>[]>}
 */
export async function* lines(path, parameters, options) {
  yield* readLines(await request('GET', path, parameters, options), options?.signal);
}

/**
 * The same for the response to any request.
 * @param {Response} response @param {AbortSignal} [signal]
 * @returns {AsyncGenerator<any[]>}
 */
export async function* readLines(response, signal) {
  if (!response.body) return;
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = '';
  try {
    for (let ended = false; !ended;) {
      const { value = '\n', done } = await reader.read().catch((error) => lost(error, signal));
      const parts = value.split('\n');
      parts[0] = rest + parts[0];
      rest = parts.pop() ?? '';
      const parsed = parts.filter((line) => line.trim() !== '').map(parseExact);
      if (parsed.length > 0) yield parsed;
      ended = done;
    }
  } finally {
    reader.cancel().catch(() => {});
  }
}
