// The offsets of a time zone, which come from FormatJS, and its names, which come from Node.js.

/** The result of tool/zone-names.js for a locale. JSON texts are parsed only when they are needed. */
export interface Zones {
  /** The main id for each id in lower case. */
  ids: Record<string, string>;
  /** The periods of each zone, the latest first. */
  periods: Record<string, string>;
  /** Each has a name for each of the styles. */
  names: string[];
}

export interface Period {
  start?: number;
  /** The place in `Zones.names` for each offset, like `+01:00`. */
  names: Record<string, number>;
}

const STYLES = ["short", "long", "shortGeneric", "longGeneric"];
const FormatJs = Intl.DateTimeFormat;

export class Zone {
  #id: string;
  #names: string[];
  #periods: Period[];
  #formats: Record<string, Intl.DateTimeFormat> = {};

  constructor(id: string, zones: Zones) {
    this.#id = id;
    this.#names = zones.names;
    this.#periods = JSON.parse(zones.periods[zones.ids[id.toLowerCase()]] ?? "[]");
  }

  /** Returns a text like `+01:00`. Old offsets also have seconds. */
  offsetAt(time: number): string {
    return this.#id === "UTC" ? "+00:00" : this.writeOffset(time, "en", "longOffset").slice("GMT".length);
  }

  writeOffset(time: number, locale: string, timeZoneName: "shortOffset" | "longOffset"): string {
    this.#formats[locale + timeZoneName] ??= new FormatJs(locale, {
      timeZone: this.#id,
      hour: "numeric",
      timeZoneName,
    });
    return this.#formats[locale + timeZoneName].formatToParts(time).at(-1)?.value ?? "";
  }

  /** Returns nothing if the offset serves as the name. */
  nameAt(time: number, offset: string, style: string): string | undefined {
    const place = this.#periods.find(({ start = time, names }) => start <= time && offset in names)?.names[offset];
    return place === undefined ? undefined : JSON.parse(this.#names[place])[STYLES.indexOf(style)];
  }
}

export function millisecondsOf(offset: string): number {
  const [hours, minutes, seconds = 0] = offset.slice(1).split(":").map(Number);
  return ((hours * 60 + minutes) * 60 + seconds) * (offset[0] === "-" ? -1000 : 1000);
}
