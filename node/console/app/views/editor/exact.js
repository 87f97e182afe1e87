// Reads JSON that has configurations in it. Their integers beyond 2^53 keep their digits in JSON.stringify.
import { request } from '../../lib/api.js';

/** Older browsers lack `rawJSON`. */
const { rawJSON } = /** @type {{rawJSON?: (text: string) => unknown}} */ (JSON);

/** @param {string} _ @param {unknown} value @param {{source?: string}} [context] */
function keepDigits(_, value, context) {
  const isRounded = Number.isInteger(value) && !Number.isSafeInteger(value);
  return isRounded && rawJSON && context?.source ? rawJSON(context.source) : value;
}

/** @param {string} text */
export const parseExact = (text) => JSON.parse(text, keepDigits);

/** @param {Parameters<typeof request>} args */
export const requestExact = async (...args) => parseExact(await (await request(...args)).text());
