// Formats numbers, sizes, rates and times for people. A missing value is a dash.

/** @typedef {number | null | undefined} Maybe */

export const NONE = '–';

const WHOLE = new Intl.NumberFormat('en-US', { maximumFractionDigits: 0 });
const SHORT = new Intl.NumberFormat('en-US', { maximumSignificantDigits: 3 });
const COMPACT = new Intl.NumberFormat('en-US', { maximumSignificantDigits: 3, notation: 'compact' });

/** Joins a number and its unit with a space at which no line breaks. @param {string | number} amount @param {string} unit */
export const withUnit = (amount, unit) => `${amount}\u00a0${unit}`;

/** All digits: `1,234,567`. A string, or a long integer of the API, keeps them beyond 2^53. @param {Maybe | string | bigint} value */
export function number(value) {
  return value == null ? NONE : WHOLE.format(typeof value === 'number' ? value : BigInt(String(value)));
}

/** Three digits: `1.23M`. @param {Maybe} value */
export function compact(value) {
  if (value == null) return NONE;
  return value > 0 && value < 0.01 ? '<0.01' : COMPACT.format(Math.round(value * 100) / 100);
}

/** `3 topics`, `1 topic`. @param {number} value @param {string} one */
export const count = (value, one, many = `${one}s`) => withUnit(number(value), value === 1 ? one : many);

/** `1.5 MiB`. @param {Maybe} value */
export function bytes(value) {
  if (value == null) return NONE;
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'];
  let unit = 0;
  for (; Math.abs(value) >= 1000 && unit < units.length - 1; unit++) value /= 1024;
  return withUnit((unit === 0 ? WHOLE : SHORT).format(value), units[unit]);
}

/** `1.2K/s`. @param {Maybe} value */
export const rate = (value) => (value == null ? NONE : `${compact(value)}/s`);

/** `1.5 MiB/s`. @param {Maybe} value */
export const byteRate = (value) => (value == null ? NONE : `${bytes(value)}/s`);

/** `12.5%` for 0.125. @param {Maybe} share */
export const percent = (share) => (share == null ? NONE : `${compact(share * 100)}%`);

/** `250 µs`, `1.5 s`, `3 min`, `2.5 h`. @param {Maybe} ms */
export function duration(ms) {
  if (ms == null) return NONE;
  const size = Math.abs(ms);
  if (size > 0 && size < 1) return withUnit(SHORT.format(ms * 1000), 'µs');
  if (size < 1000) return withUnit(SHORT.format(ms), 'ms');
  const tenths = (/** @type {number} */ unit) => Math.round((ms / unit) * 10) / 10;
  if (size < 60_000) return withUnit(tenths(1000), 's');
  if (size < 3_600_000) return withUnit(Math.round(ms / 60_000), 'min');
  return size < 172_800_000 ? withUnit(tenths(3_600_000), 'h') : withUnit(number(ms / 86_400_000), 'days');
}

/** `3 min ago`, `in 2 h`. @param {Maybe} ms since 1970 */
export function ago(ms, now = Date.now()) {
  if (ms == null) return NONE;
  const past = Math.round((now - ms) / 1000) * 1000;
  if (Math.abs(past) < 2000) return 'just now';
  return past > 0 ? `${duration(past)} ago` : `in ${duration(-past)}`;
}

/** Local time: `2026-03-01 14:05:09`. @param {Maybe} ms since 1970 */
export function dateTime(ms, { millis = false } = {}) {
  if (ms == null) return NONE;
  const local = new Date(ms - new Date(ms).getTimezoneOffset() * 60_000);
  if (Number.isNaN(local.getTime())) return String(ms);
  return local
    .toISOString()
    .replace('T', ' ')
    .slice(0, millis ? -1 : -5);
}

/** Local time of day: `14:05:09`. @param {Maybe} ms since 1970 */
export function time(ms, { seconds = true } = {}) {
  const whole = dateTime(ms);
  return whole.includes(':') ? whole.slice(-8, seconds ? undefined : -3) : whole;
}

/** Begins a message of the node with a capital letter. @param {string} text */
export const sentence = (text) => text.replace(/^[a-z](?=[a-z]* )/, (first) => first.toUpperCase());
