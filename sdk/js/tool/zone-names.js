// Asks Node.js for the names of all time zones, for engine/web/zone.ts. A name depends on the year and on the offset.

/** @import { Period, Zones } from "../engine/web/zone.ts" */

const DAY_MS = 86_400_000;
const FIRST = Date.UTC(1840, 0);
/** The rules repeat from then on. */
const LAST = Date.UTC(new Date().getUTCFullYear() + 5, 0);
/** Few zones have names before 1970. */
const stepAt = (/** @type {number} */ time) => (time < 0 ? 100 : 20) * DAY_MS;

/**
 * @param {string[]} ids Those that Node.js does not know are left out.
 * @param {string} locale
 * @returns {Zones}
 */
export function zoneNames(ids, locale) {
  /** @type {Zones} */
  const zones = { ids: {}, periods: {}, names: [] };
  /** @type {Map<string, number>} */
  const places = new Map();
  for (const id of ids) {
    const zone = canonical(id);
    if (!zone) continue;
    zones.ids[id.toLowerCase()] = zone;
    if (zone in zones.periods) continue;
    const namesAt = namer(zone, locale);
    const periods = periodsOf(zone, locale, (time) => {
      const names = JSON.stringify(namesAt(time));
      const place = places.get(names) ?? zones.names.push(names) - 1;
      places.set(names, place);
      return place;
    });
    zones.periods[zone] = JSON.stringify(periods);
  }
  return zones;
}

/** @param {string} timeZone */
function canonical(timeZone) {
  try {
    return new Intl.DateTimeFormat("en", { timeZone }).resolvedOptions().timeZone;
  } catch {
    return undefined;
  }
}

/**
 * Returns a function that gives a zone's names at a time. One that is only an offset is empty.
 * @param {string} timeZone
 * @param {string} locale
 */
function namer(timeZone, locale) {
  const styles = /** @type {const} */ (["shortOffset", "longOffset", "short", "long", "shortGeneric", "longGeneric"]);
  const formats = styles.map(
    (timeZoneName) => new Intl.DateTimeFormat(locale, { timeZone, timeZoneName, calendar: "gregory" }),
  );
  return (/** @type {number} */ time) => {
    const all = formats.map((format) => format.formatToParts(time).find(({ type }) => type === "timeZoneName")?.value);
    return all.slice(2).map((name, at) => (name === all[at % 2] && name !== "GMT" ? "" : name));
  };
}

/**
 * A period ends when one of its offsets gets other names.
 * @param {string} timeZone
 * @param {string} locale
 * @param {(time: number) => number} namesAt
 */
function periodsOf(timeZone, locale, namesAt) {
  // This is much faster than formatToParts. A format needs a field beside the zone, and this one is always 0.
  /** @type {(language: string, timeZoneName: "longOffset" | "long" | "longGeneric") => (time: number) => string} */
  const writer = (language, timeZoneName) =>
    new Intl.DateTimeFormat(language, { timeZone, timeZoneName, fractionalSecondDigits: 1, calendar: "gregory" })
      .format;
  const offset = writer("en", "longOffset");
  const specific = writer(locale, "long");
  const generic = writer(locale, "longGeneric");
  /** @type {Period[]} */
  const periods = [{ names: {} }];
  const seen = new Map();
  /** Adds a time to the latest period, or returns false. */
  const add = (/** @type {number} */ time) => {
    const key = /[+-][\d:]+/.exec(offset(time))?.[0] ?? "+00:00";
    const names = specific(time) + generic(time);
    if (!seen.has(key)) {
      seen.set(key, names);
      periods[0].names[key] = namesAt(time);
    }
    return seen.get(key) === names;
  };
  for (let time = FIRST; time < LAST;) {
    let next = time + stepAt(time);
    if (!add(next)) {
      while (next - time > 1000) {
        const middle = Math.floor((time + next) / 2000) * 1000;
        if (add(middle)) time = middle;
        else next = middle;
      }
      periods.unshift({ start: next, names: {} });
      seen.clear();
      add(next);
    }
    time = next;
  }
  return periods;
}
