// Reads JSON without rounding its integers. Offsets, timestamps and configurations may have any 64-bit number.

/** Older browsers lack `rawJSON`. */
const { rawJSON = Number } = /** @type {{rawJSON?: (text: string) => unknown}} */ (JSON);

/** An integer beyond 2^53. It keeps its digits in `String` and `JSON.stringify`, and is rounded in arithmetic. */
class LongInteger {
  #digits;

  /** @param {string} digits */
  constructor(digits) {
    this.#digits = digits;
  }

  toString() {
    return this.#digits;
  }

  toJSON() {
    return rawJSON(this.#digits);
  }

  valueOf() {
    return Number(this.#digits);
  }
}

/** @param {string} _ @param {unknown} value @param {{source?: string}} [context] */
function keepDigits(_, value, { source = '' } = {}) {
  const isRounded = typeof value === 'number' && !Number.isSafeInteger(value) && /^-?\d+$/.test(source);
  return isRounded ? new LongInteger(source) : value;
}

/** A reviver is slow, so only a text with a long number gets one. @param {string} text */
export const parseExact = (text) => JSON.parse(text, /(?<![.\d])\d{16}/.test(text) ? keepDigits : undefined);
