// Completes the Intl of FormatJS, which the build loads before this file if the plugin uses it.

import { preparations } from "../script.ts";
import { unsupported } from "../unsupported.ts";
import { DateTimeFormat, load } from "./date-format.ts";
import { correct } from "./number-format.ts";

type Service = new (locales?: unknown, options?: object) => object;

/** The build defines it. */
declare const LOCALES: string[];
const known = LOCALES.map((locale) => locale.toLowerCase());

const intl = Intl as unknown as Record<string, Service>;
const FORMATS_MAX = 1000;

// The first format of a locale fills caches, which the snapshot keeps.
for (const locale of LOCALES) new Intl.DateTimeFormat(locale, { hour: "numeric", timeZoneName: "long" }).format(0);
Object.assign(Intl, { DateTimeFormat });
for (const locale of LOCALES) preparations.push(() => [load(locale, "gregory"), load(locale, "zones")]);

for (const name of ["DateTimeFormat", "NumberFormat", "PluralRules"]) {
  const service = intl[name];
  // Making a format takes much longer than using it, and it never changes.
  const formats = new Map<string, object>();
  const construct = (_: unknown, [locales, options]: unknown[]) => {
    const wanted = String([locales].flat()[0] ?? "en-US");
    const [locale] = wanted.split("-u-");
    // FormatJS would silently take another locale.
    if (!known.includes(locale.toLowerCase())) {
      throw new RangeError(
        `the plugin lacks the locale ${locale}: add "millstream": { "locales": ["${locale}"] } to package.json`,
      );
    }
    const key = wanted + JSON.stringify(options);
    if (formats.size > FORMATS_MAX) formats.clear();
    if (!formats.has(key)) {
      const made = new service(wanted, options as object);
      if (name === "NumberFormat") correct(made as Intl.NumberFormat);
      formats.set(key, made);
    }
    return formats.get(key) as object;
  };
  intl[name] = new Proxy<Service>(service, { construct, apply: (target, _, args) => construct(target, args) });
}

for (const name of ["Collator", "DisplayNames", "ListFormat", "RelativeTimeFormat"]) {
  Object.assign(Intl, {
    [name]: unsupported(`Intl.${name}`, "there are DateTimeFormat, NumberFormat and PluralRules"),
  });
}

function format(name: string, value: unknown, locales: unknown, options?: object): string {
  return (new intl[name](locales, options) as Intl.NumberFormat).format(value as number);
}

const DATE = {
  fields: ["weekday", "year", "month", "day", "dateStyle"],
  defaults: { year: "numeric", month: "numeric", day: "numeric" },
};
const TIME = {
  fields: ["dayPeriod", "hour", "minute", "second", "fractionalSecondDigits", "timeStyle"],
  defaults: { hour: "numeric", minute: "numeric", second: "numeric" },
};

function dateMethod(...parts: { fields: string[]; defaults: object }[]) {
  return function (this: Date, locales?: unknown, options: Record<string, unknown> = {}) {
    if (Number.isNaN(this.getTime())) return "Invalid Date";
    const style = ["dateStyle", "timeStyle"].find(
      (name) => options[name] !== undefined && !parts.some(({ fields }) => fields.includes(name)),
    );
    if (style) throw new TypeError(`this method has no option ${style}: use toLocaleString`);
    const hasFields = parts.some(({ fields }) => fields.some((field) => options[field] !== undefined));
    return format(
      "DateTimeFormat",
      this,
      locales,
      hasFields ? options : Object.assign({}, options, ...parts.map((part) => part.defaults)),
    );
  };
}

Object.assign(Date.prototype, {
  toLocaleString: dateMethod(DATE, TIME),
  toLocaleDateString: dateMethod(DATE),
  toLocaleTimeString: dateMethod(TIME),
});
for (const { prototype } of [Number, BigInt]) {
  Object.defineProperty(prototype, "toLocaleString", {
    value(this: number, locales?: unknown, options?: object) {
      return format("NumberFormat", this.valueOf(), locales, options);
    },
  });
}
