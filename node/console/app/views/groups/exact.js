// Requests whose answers have committed offsets. A client may commit any 64-bit number.
import { ApiError, request } from '../../lib/api.js';

/** @param {string} _key @param {unknown} value @param {{source?: string}} [context] */
const keepDigits = (_key, value, context) =>
  typeof value === 'number' && !Number.isSafeInteger(value) ? (context?.source ?? value) : value;

/** Returns the answer, in which numbers beyond 2^53 are strings. @param {Parameters<typeof request>} args */
export async function exactly(...args) {
  const response = await request(...args);
  const text = await response.text().catch(() => Promise.reject(new ApiError(0, 'the node does not answer')));
  return JSON.parse(text, /\d{16}/.test(text) ? keepDigits : undefined);
}
