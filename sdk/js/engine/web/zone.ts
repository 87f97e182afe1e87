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
/** tool/engine.js adds `offsetsOf`. Its result takes a time, and returns the offset in seconds. */
const FormatJs = Intl.DateTimeFormat as typeof Intl.DateTimeFormat & {
  offsetsOf(format: Intl.DateTimeFormat): (time: number) => number;
};

export class Zone {
  /** Returns the seconds by which the zone is ahead of UTC. */
  readonly offsetAt: (time: number) => number;
  #id: string;
  #names: string[];
  #periods: Period[];
  #offsetTexts: Record<string, string> = {};

  /** The format is one of FormatJS in this zone. */
  constructor(id: string, format: Intl.DateTimeFormat, zones: Zones) {
    this.offsetAt = FormatJs.offsetsOf(format);
    this.#id = id;
    this.#names = zones.names;
    this.#periods = JSON.parse(zones.periods[zones.ids[id.toLowerCase()]] ?? "[]");
  }

  /** The text depends only on the offset at that time, so FormatJS writes it once. */
  writeOffset(time: number, locale: string, timeZoneName: "shortOffset" | "longOffset"): string {
    const key = `${locale} ${timeZoneName} ${this.offsetAt(time)}`;
    this.#offsetTexts[key] ??=
      new FormatJs(locale, { timeZone: this.#id, hour: "numeric", timeZoneName }).formatToParts(time).at(-1)?.value ??
      "";
    return this.#offsetTexts[key];
  }

  /** Returns nothing if the offset serves as the name. */
  nameAt(time: number, style: string): string | undefined {
    // A text like `+01:00`. Old offsets also have seconds.
    const offset = this.#id === "UTC" ? "+00:00" : this.writeOffset(time, "en", "longOffset").slice("GMT".length);
    const place = this.#periods.find(({ start = time, names }) => start <= time && offset in names)?.names[offset];
    return place === undefined ? undefined : JSON.parse(this.#names[place])[STYLES.indexOf(style)];
  }
}
