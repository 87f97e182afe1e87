// Intl.DateTimeFormat with the patterns of the Node.js that has built the engine. FormatJS would choose other ones, so
// it only resolves locales and time zones.

import { readText } from "../script.ts";
import { unsupported } from "../unsupported.ts";
import { Zone, type Zones } from "./zone.ts";

/** The result of tool/date-patterns.js for a locale. Strings keep it small, and quick to parse. */
export interface Patterns {
  styles: Table;
  dates: Table;
  times: Table;
  /** Each date with an hour and a minute, whose place any other time takes. */
  datesWithClock: Table;
  /** The code of each character is a place in `fields`. */
  patterns: string[];
  /** Each is a `Field` as JSON. */
  fields: string[];
}

export interface Table {
  options: Record<string, (string | number)[]>;
  /** A character for each combination of the options. Its code is a place in `patterns`. */
  codes: string;
}

export interface Field {
  type: string;
  /** Its value in `resolvedOptions`. */
  width?: string;
  /** The text for each value. A field with many values has one example, which shows the padding. */
  texts: string[];
}

type Options = Record<string, unknown>;

const FormatJs = Intl.DateTimeFormat;
const USUAL_CALENDARS: Record<string, string> = { AF: "persian", IR: "persian", TH: "buddhist" };
const DATE = ["era", "year", "month", "day"];
const TIME = ["dayPeriod", "hour", "minute", "second", "fractionalSecondDigits"];
const COMPONENTS = ["weekday", ...DATE, ...TIME, "timeZoneName"];
/** The calendar repeats after 400 years. */
const CYCLE_MS = 146_097 * 86_400_000;

const has = (options: Options, names: string[]) => names.some((name) => options[name] !== undefined);

const files = new Map<string, unknown>();

/** Returns a data file of the build. It has none for most calendars. */
export function load<T>(locale: string, part: string): T {
  const path = `.millstream/dates/${locale.toLowerCase().split("-u-")[0].replace(/^en$/, "en-us")}/${part}.json`;
  try {
    if (!files.has(path)) files.set(path, JSON.parse(readText(path)));
  } catch (error) {
    if ((error as { code?: string }).code !== "ENOENT") throw error;
    unsupported(`The calendar ${part}`, 'set calendar: "gregory"')();
  }
  return files.get(path) as T;
}

function lookUp(data: Patterns, table: Table, options: Options): Field[] {
  let index = 0;
  for (const [name, values] of Object.entries(table.options)) {
    const place = values.findIndex((value) => `${value}` === `${options[name]}`) + 1;
    if (place === 0 && options[name] !== undefined) throw new RangeError(`${name} must be one of ${values.join(", ")}`);
    index = index * (values.length + 1) + place;
  }
  const pattern = data.patterns[table.codes.charCodeAt(index)];
  if (!pattern) unsupported("This date format of the locale", "choose other fields, or format them one by one")();
  return Array.from(pattern, (code) => JSON.parse(data.fields[code.charCodeAt(0)]));
}

function patternOf(data: Patterns, given: Options): Field[] {
  if (has(given, ["dateStyle", "timeStyle"])) {
    if (has(given, COMPONENTS)) throw new TypeError("dateStyle and timeStyle can't be combined with single fields");
    return lookUp(data, data.styles, given);
  }
  const options: Options = { ...given, hourCycle: given.hour && given.hourCycle };
  if (!has(options, ["weekday", "year", "month", "day", ...TIME])) {
    Object.assign(options, { year: "numeric", month: "numeric", day: "numeric" });
  }
  if (!has(options, DATE)) return lookUp(data, data.times, options);
  if (!has(options, [...TIME, "timeZoneName"])) return lookUp(data, data.dates, options);

  const time = lookUp(data, data.times, { ...options, weekday: undefined });
  // For a zone alone, the table has the default date, too.
  const wanted = has(options, TIME) ? time : time.filter(({ type }) => type === "timeZoneName");
  return replaceClock(lookUp(data, data.datesWithClock, options), wanted);
}

function replaceClock(pattern: Field[], time: Field[]): Field[] {
  const start = pattern.findIndex(({ type }) => type === "hour");
  const end = pattern.findIndex(({ type }) => type === "minute") + 1;
  const joined: Field[] = [];
  for (const field of pattern.toSpliced(start, end - start, ...time)) {
    const last = joined.at(-1);
    if (field.type === "literal" && last?.type === "literal") last.texts[0] += field.texts[0];
    else joined.push(field);
  }
  return joined;
}

/** Writes a field with Latin digits. `local` has the local time as UTC, in any year with the same calendar. */
function write({ type, texts }: Field, local: Date, year: number): string {
  const padded = (number: number) => `${number}`.padStart(texts[0].length, "0");
  const hour = local.getUTCHours();
  switch (type) {
    case "era":
      return texts[year > 0 ? 1 : 0];
    case "year": {
      const ofEra = year > 0 ? year : 1 - year;
      return texts[0].length === 2 ? padded(ofEra % 100) : `${ofEra}`;
    }
    case "month":
      return texts[local.getUTCMonth()];
    case "weekday":
      return texts[local.getUTCDay()];
    case "day":
      return padded(local.getUTCDate());
    case "dayPeriod": {
      // A time is only "noon" if the minutes and seconds that the pattern shows are zero.
      const later = [local.getUTCSeconds() && texts[24], local.getUTCMinutes() && texts[25]];
      return (hour === 12 && later.find((text) => text && text !== texts[12])) || texts[hour];
    }
    case "hour":
      return texts[hour];
    case "minute":
      return padded(local.getUTCMinutes());
    case "second":
      return padded(local.getUTCSeconds());
    case "fractionalSecond":
      return `${local.getUTCMilliseconds()}`.padStart(3, "0");
    default:
      return texts[0];
  }
}

export class DateTimeFormat {
  static supportedLocalesOf = FormatJs.supportedLocalesOf;

  /** The locale with its numbering system. */
  #tag: string;
  #resolved: Options;
  #pattern: Field[];
  #zone: Zone;
  #fractionDigits: number | undefined;
  /** Set unless they are the Latin ones. */
  #digits?: string[];

  constructor(wanted: string, given: Intl.DateTimeFormatOptions = {}) {
    const parsed = new Intl.Locale(wanted).maximize();
    const calendar = given.calendar ?? parsed.calendar ?? USUAL_CALENDARS[parsed.region ?? ""] ?? "gregory";
    const patterns = load<Patterns>(wanted, calendar);
    const ofHour = { ...given, dateStyle: undefined, timeStyle: undefined, hour: given.hour ?? "numeric" };
    const resolver = new FormatJs(wanted, ofHour);
    const { locale, numberingSystem, timeZone, hourCycle, hour12 } = resolver.resolvedOptions();
    const statesCycle = (given.hour12 ?? given.hourCycle ?? parsed.hourCycle) !== undefined;

    this.#tag = `${locale.split("-u-")[0]}-u-nu-${numberingSystem}`;
    this.#zone = new Zone(timeZone, resolver, load<Zones>(wanted, "zones"));
    this.#fractionDigits = given.fractionalSecondDigits && Math.floor(given.fractionalSecondDigits);
    this.#pattern = patternOf(patterns, {
      ...given,
      hourCycle: statesCycle ? hourCycle : undefined,
      // With minutes, the tables have only the patterns for three digits, which serve for fewer, too.
      fractionalSecondDigits: this.#fractionDigits && given.minute ? 3 : this.#fractionDigits,
    });
    if (numberingSystem !== "latn") this.#takeDigits();

    const { dateStyle, timeStyle } = given;
    const widths = COMPONENTS.map((name) => [name, this.#pattern.find(({ type }) => type === name)?.width]);
    this.#resolved = {
      ...{ locale, calendar, numberingSystem, timeZone },
      ...((given.hour || timeStyle) && { hourCycle, hour12 }),
      ...(dateStyle || timeStyle ? { dateStyle, timeStyle } : Object.fromEntries(widths)),
      fractionalSecondDigits: this.#fractionDigits,
    };
  }

  /** It is bound to its object. Node.js has a plain space before AM and PM here, but not in the parts. */
  get format(): (date?: unknown) => string {
    return (date) =>
      this.formatToParts(date)
        .map(({ value }) => value)
        .join("")
        .replaceAll("\u202f", " ");
  }

  formatToParts(date: unknown = Date.now()): { type: string; value: string }[] {
    const time = new Date(+(date as number)).getTime();
    if (Number.isNaN(time)) throw new RangeError("Invalid time value");
    // With its offset, a time could leave the range of Date.
    const cycles = Math.trunc(time / CYCLE_MS);
    const local = new Date(time - cycles * CYCLE_MS + this.#zone.offsetAt(time) * 1000);
    const year = local.getUTCFullYear() + cycles * 400;
    const digits = this.#digits;
    return this.#pattern.map((field) => {
      const { type, width = "" } = field;
      let value = type === "timeZoneName" ? this.#zoneName(time, width) : write(field, local, year);
      if (type === "fractionalSecond") value = value.slice(0, this.#fractionDigits);
      if (digits && width !== "narrow" && /^\d+$/.test(value)) value = value.replace(/./g, (digit) => digits[+digit]);
      return { type, value };
    });
  }

  resolvedOptions(): Options {
    return Object.fromEntries(Object.entries(this.#resolved).filter(([, value]) => value !== undefined));
  }

  #zoneName(time: number, style: string): string {
    const name = this.#zone.nameAt(time, style);
    return name || this.#zone.writeOffset(time, this.#tag, style.startsWith("long") ? "longOffset" : "shortOffset");
  }

  #takeDigits(): void {
    const [zero, decimal, others] = new Intl.NumberFormat(this.#tag, { maximumFractionDigits: 9 }).formatToParts(
      0.123456789,
    );
    this.#digits = [zero.value, ...others.value];
    const fraction = this.#pattern.findIndex(({ type }) => type === "fractionalSecond");
    if (this.#pattern[fraction - 2]?.type === "second") this.#pattern[fraction - 1].texts = [decimal.value];
  }
}

Object.assign(DateTimeFormat.prototype, {
  [Symbol.toStringTag]: "Intl.DateTimeFormat",
  formatRange: unsupported("formatRange", "format each of the two dates"),
  formatRangeToParts: unsupported("formatRangeToParts", "format each of the two dates"),
});
