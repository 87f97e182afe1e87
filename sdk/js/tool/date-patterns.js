// Asks Node.js for its pattern of each date format, so that engine/web/date-format.ts writes dates as it does.

import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

/** @import { Field, Patterns, Table } from "../engine/web/date-format.ts" */
/** @typedef {Record<string, string | number | undefined>} Options */

const NUMBER = ["numeric", "2-digit"];
const NAME = ["narrow", "short", "long"];
const STYLE = ["full", "long", "medium", "short"];
const hourCycle = ["h11", "h12", "h23", "h24"];
const DATES = { weekday: NAME, era: NAME, year: NUMBER, month: [...NUMBER, ...NAME], day: NUMBER };
const TIMES = {
  // Of a date's fields, only a lone weekday changes the pattern of a time.
  weekday: NAME,
  dayPeriod: NAME,
  hour: NUMBER,
  minute: NUMBER,
  second: NUMBER,
  fractionalSecondDigits: [1, 2, 3],
  timeZoneName: ["short", "long", "shortOffset", "longOffset", "shortGeneric", "longGeneric"],
  hourCycle,
};
const CLOCK = { hour: "2-digit", minute: "2-digit", hourCycle: "h23" };

/** Each number has one digit, so padding shows. */
const MORNING = Date.UTC(2006, 8, 3, 0, 4, 5);
const EVENING = Date.UTC(2006, 8, 3, 19, 4, 5);
/** @type {(length: number, instant: (index: number) => number) => number[]} */
const series = (length, instant) => Array.from({ length }, (_, index) => instant(index));
/** @type {Record<string, number[]>} An instant for each of a field's texts. */
const SAMPLES = {
  era: [Date.UTC(-1, 0), MORNING],
  month: series(12, (month) => Date.UTC(2006, month)),
  weekday: series(7, (day) => Date.UTC(2006, 0, 1 + day)),
  hour: series(24, (hour) => Date.UTC(2006, 0, 1, hour)),
  // The last two show whether it is still "noon" a second and a minute later.
  dayPeriod: [...series(24, (hour) => hour * 3_600_000), 43_201_000, 43_260_000],
};

/**
 * @param {string} locale
 * @param {string} calendar
 * @returns {Patterns}
 */
export function datePatterns(locale, calendar) {
  // V8 does not see the memory of formats, and would let them take a gigabyte.
  setFlagsFromString("--expose-gc");
  const collectGarbage = runInNewContext("gc");
  const fields = new Codes();
  const patterns = new Codes();
  /** @type {Map<string, string>} Most options lead to a pattern that is known, which saves the samples. */
  const known = new Map();

  /** @param {Options} options */
  const patternOf = (options) => {
    const fixed = { timeZone: "UTC", calendar, numberingSystem: "latn" };
    const format = new Intl.DateTimeFormat(locale, { ...options, ...fixed });
    const resolved = format.resolvedOptions();
    // A few patterns, as one of de-CH, have the year of the week by mistake. Node.js crashes at their parts.
    if (options.year && !resolved.year) return "";
    const key = JSON.stringify([resolved, format.formatToParts(MORNING), format.format(EVENING)]);
    const read = () => fieldsOf(format).map((field) => fields.of(JSON.stringify(field)));
    const pattern = known.get(key) ?? read().join("");
    known.set(key, pattern);
    return pattern;
  };
  /** @type {(options: Table["options"], pattern: (options: Options) => string) => Table} */
  const table = (options, pattern) => {
    const codes = combinations(options).map((each, index) => {
      if (index % 2000 === 0) collectGarbage();
      return patterns.of(pattern(each));
    });
    return { options, codes: codes.join("") };
  };
  return {
    styles: table({ dateStyle: STYLE, timeStyle: STYLE, hourCycle }, patternOf),
    dates: table(DATES, patternOf),
    times: table(TIMES, (time) => (isUnused(time) ? "" : patternOf(time))),
    datesWithClock: table(DATES, (date) => patternOf({ ...date, ...CLOCK })),
    fields: fields.texts(),
    patterns: patterns.texts(),
  };
}

/**
 * True for the times that the engine never looks up, because they have the pattern of another one.
 * @param {Options} time
 */
function isUnused({ hour, hourCycle, minute, fractionalSecondDigits = 3 }) {
  return (hourCycle && !hour) || (minute && fractionalSecondDigits !== 3);
}

/**
 * @param {Intl.DateTimeFormat} format
 * @returns {Field[]}
 */
function fieldsOf(format) {
  const resolved = format.resolvedOptions();
  return format.formatToParts(MORNING).map(({ type, value }, at) => {
    let width = Reflect.get(resolved, type);
    // A format with `timeStyle` does not report its fields.
    if (type === "timeZoneName") width ??= value === "UTC" ? "short" : "long";
    return { type, width, texts: SAMPLES[type]?.map((instant) => format.formatToParts(instant)[at].value) ?? [value] };
  });
}

/**
 * Each option is also left out. The last one changes fastest.
 * @param {Table["options"]} options
 */
function combinations(options) {
  /** @type {Options[]} */
  let all = [{}];
  for (const [name, values] of Object.entries(options)) {
    all = all.flatMap((before) => [before, ...values.map((value) => ({ ...before, [name]: value }))]);
  }
  return all;
}

/** Gives each text a character, whose code is its place in `texts()`. */
class Codes {
  /** @type {Map<string, string>} */
  #codes = new Map();

  /** @param {string} text */
  of(text) {
    const code = this.#codes.get(text) ?? String.fromCharCode(this.#codes.size);
    this.#codes.set(text, code);
    return code;
  }

  texts() {
    return [...this.#codes.keys()];
  }
}
