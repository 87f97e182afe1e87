// Completes the Intl of FormatJS, which the build loads before this file if the plugin uses it.

import { unsupported } from "../unsupported.ts";

type Service = new (locales?: unknown, options?: object) => object;

/** The build defines it. */
declare const LOCALES: string[];
const known = LOCALES.map((locale) => locale.toLowerCase());

const intl = Intl as unknown as Record<string, Service>;
const FORMATS_MAX = 100;

for (const name of ["DateTimeFormat", "NumberFormat", "PluralRules"]) {
  const service = intl[name];
  // FormatJS would silently take another locale.
  const construct = (_: unknown, [locales = "en-US", options]: unknown[]) => {
    const [wanted = "en-US"] = [locales].flat();
    const locale = String(wanted).split("-u-")[0];
    if (!known.includes(locale.toLowerCase())) {
      throw new RangeError(
        `the plugin lacks the locale ${locale}: add "millstream": { "locales": ["${locale}"] } to package.json`,
      );
    }
    return new service(wanted, options as object);
  };
  intl[name] = new Proxy<Service>(service, { construct, apply: (target, _, args) => construct(target, args) });
}

for (const name of ["Collator", "DisplayNames"]) {
  Object.assign(Intl, {
    [name]: unsupported(`Intl.${name}`, "there are DateTimeFormat, NumberFormat and PluralRules"),
  });
}

/** Making a format takes much longer than using it. */
const formats = new Map<string, { format(value: unknown): string }>();

function format(name: string, value: unknown, locales: unknown, options?: object): string {
  const key = JSON.stringify([name, String(locales), options]);
  if (formats.size > FORMATS_MAX) formats.clear();
  const found = formats.get(key) ?? (new intl[name](locales, options) as Intl.NumberFormat);
  formats.set(key, found);
  return found.format(value as number);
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
