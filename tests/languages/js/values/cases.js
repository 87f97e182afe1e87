// @ts-nocheck: all values are texts. Prints cases whose expected values are those of Node.js.

import { evaluate } from "./evaluate.js";

const product = (first, ...rest) => (first ? first.flatMap((a) => product(...rest).map((b) => a + b)) : [""]);
const lines = (text) => text.trim().split(/\n\s*/);
const options = (text) =>
  text
    .trim()
    .split(/;\s*/)
    .map((each) => `, { ${each} })`);
const each = (name, values) =>
  values
    .split(" ")
    .map((value) => `${name}: "${value}"`)
    .join(";");

const dates = product(
  ["2024-01-02", "2023-02-31", "0001-01-01", "2024-13-01", "1/2/24", "Tue, 2 Jan 2024", "20240102"],
  ["", "T03:04:05", " 03:04:05", "T23:59:59.9999", " 03:04:05.12", "T24:00", " 12:04 AM", "T23:59:60"],
  ["", "Z", "-08:00", "-0800", "+05", " +0530", " GMT+1", " PST", " CET"],
).map((text) => `new Date("${text}")`);

// `hour12` is left out: its meaning at midnight differs between versions of Node.js.
const LOCALES = ["undefined", '"de-DE"'];
const times = product(
  ["new Date(1704153845678)", "new Date(1720097045000)"],
  [".toLocaleString(", ".toLocaleDateString(", ".toLocaleTimeString("],
  LOCALES,
  options(`; ${each("hourCycle", "h23 h12 h11")}; year: undefined;
    ${each("dateStyle", "full long medium short")}; ${each("timeStyle", "full long medium short")};
    dateStyle: "medium", timeStyle: "short"; dateStyle: "long", timeStyle: "short"; timeStyle: "short", hourCycle: "h23";
    ${each("month", "long short narrow numeric 2-digit")}; ${each("weekday", "long short")}; year: "2-digit"; year: "numeric", era: "short"; month: "short", year: "2-digit";
    day: "numeric"; month: "short", day: "numeric"; month: "long", year: "numeric"; weekday: "short", day: "numeric";
    year: "numeric", month: "2-digit", day: "2-digit"; weekday: "long", year: "numeric", month: "long", day: "numeric";
    ${each("hour", "numeric 2-digit")}; hour: "numeric", hourCycle: "h23"; hour: "2-digit", minute: "2-digit";
    hour: "numeric", minute: "2-digit", second: "2-digit", fractionalSecondDigits: 3; hour: "numeric", dayPeriod: "long";
    ${each("timeZone", "Asia/Kolkata America/New_York Etc/GMT+5 Mars/Base")};
    ${each('timeZone: "America/Los_Angeles", timeZoneName', "short long shortOffset longOffset shortGeneric longGeneric")};
    ${each('timeZone: "Europe/Berlin", timeZoneName', "short long")}; timeZoneName: "short"; numberingSystem: "arab"`),
);

const mixes = product(
  ["new Date(1704164645678).toLocaleString(", "new Date(1720094430000).toLocaleDateString("],
  LOCALES,
  [", { ", ', { weekday: "long", ', ', { era: "short", '],
  ["", 'year: "2-digit", ', 'month: "short", day: "2-digit", ', 'year: "numeric", month: "long", day: "numeric", '],
  ["", 'minute: "2-digit", ', 'hour: "numeric", minute: "2-digit", ', 'hour: "numeric", dayPeriod: "short", '],
  ["})", 'timeZoneName: "short" })'],
);

const zones = product(
  ["new Date(-2e11)", "new Date(8.75e11)", "new Date(1.7e12)"],
  [".toLocaleTimeString("],
  LOCALES,
  "US/Eastern asia/kolkata Asia/Vientiane America/Indiana/Winamac Europe/London Europe/Istanbul Africa/Monrovia Etc/UTC"
    .split(" ")
    .map((zone) => `, { timeZone: "${zone}", timeZoneName: `),
  ['"short" })', '"long" })', '"shortGeneric" })', '"longGeneric" })'],
);

// Each offset is checked at both sides of its end, in years that FormatJS lists and in those that it computes.
const changes =
  "Europe/Berlin US/Eastern Australia/Lord_Howe Asia/Kathmandu Pacific/Apia America/Sao_Paulo Europe/Dublin"
    .split(" ")
    .flatMap((timeZone) => {
      const format = new Intl.DateTimeFormat("en", { timeZone, timeZoneName: "longOffset" });
      const offsetAt = (time) => format.formatToParts(time).at(-1).value;
      let seed = timeZone.length;
      return Array.from({ length: 30 }, () => {
        seed = (seed * 48_271) % 2_147_483_647;
        let [before, after] = [seed * 1200, seed * 1200 + 2 ** 34];
        while (after - before > 1) {
          const middle = (before + after) / 2;
          if (offsetAt(middle) === offsetAt(before)) before = middle;
          else after = middle;
        }
        const options = `{ timeZone: "${timeZone}", timeZoneName: "${seed % 2 ? "short" : "shortOffset"}" }`;
        return `[${before}, ${after}].map((time) => new Date(time).toLocaleString("en", ${options}))`;
      });
    });

const urls = product(
  ["https://a.example", "http://A:80", "http://127.1:81"],
  ["", "/a/b.c/", "/a/../b c"],
  ["", "?a=1&b=c+%41&d#e"],
).map((text) => `[new URL("${text}")].map((url) => [url, url.host, url.pathname, [...url.searchParams]])`);

const numbers = product(
  ["(0)", "(-0.0001)", "(1.005)", "(2.5)", "(-1234567.891)", "(999999)", "(1e21)", "(2n ** 64n)", "(NaN)"],
  [".toLocaleString("],
  LOCALES,
  options(`; maximumFractionDigits: 0; maximumFractionDigits: 2; minimumFractionDigits: 2; maximumSignificantDigits: 3;
    minimumIntegerDigits: 2; useGrouping: false; style: "percent"; ${each('style: "currency", currency', "USD EUR JPY CHF")};
    ${each('style: "currency", currency: "USD", currencyDisplay', "code name")}; signDisplay: "exceptZero";
    style: "currency", currency: "USD", currencySign: "accounting"; ${each("notation", "compact scientific")};
    notation: "compact", compactDisplay: "long"; ${each('style: "unit", unit', "megabyte kilometer-per-hour percent")};
    style: "percent", notation: "compact"; style: "currency", currency: "EUR", notation: "compact", compactDisplay: "long"`),
);

const others = lines(String.raw`
  [String(new Date(0)), new Date(0).toTimeString(), new Date(-1e14).toUTCString(), String(new Date(NaN))]
  [new Date(["2024-01-02 03:04-08:00"]), new Date(new Date(1)), new Date(null), new Date(99, 12, 32), Date.UTC(2024)]
  [new (class extends Date {})("2024-01-02 03:04-0800"), new Date(0).constructor === Date, typeof Date(), Date.length]
  "Z a B é e É _x 10 9 Straße Strasse Øl Łódź й и 中 한 😀".split(" ").sort((a, b) => a.localeCompare(b))
  ["a".localeCompare("Z"), "z".localeCompare("a", "en"), "é".localeCompare("e\u0301")]
  ["ßǆŉ".toLocaleUpperCase(), "İΟΔΟΣ".toLocaleLowerCase("de"), "abç".toLocaleUpperCase("tr")]
  [[1234.5, null, new Date(0)].toLocaleString("de-DE"), new Float64Array([1234.5]).toLocaleString("de-DE")]
  [0.5, 2.5, -2.5, 1.005, 1e21, 1e-7].map((n) => [n.toFixed(0), n.toFixed(2), n.toPrecision(1), n.toExponential(0), Math.round(n)])
  [0.1, 255.5, 2 ** 53].map((n) => [n.toString(2), n.toString(16)])
  ["", " 1 ", "0x1f", "1_0", "1e", "-0b1", ".5.", "12345678901234567890"].map((t) => [Number(t), parseInt(t), parseFloat(t)])
  [Math.log10(1000), Math.log2(8), Math.cbrt(27), Math.hypot(3, 4), 10 ** 22, Math.exp(1), Math.sin(1)]
  [1, 2, 3, 11, 22].map((n) => new Intl.PluralRules("en", { type: "ordinal" }).select(n))
  [2040, 2200, 1960, 1880].map((year) => new Date(year, 6).toLocaleString("en-US", { timeZone: "America/New_York" }))
  [{ minute: "2-digit", second: "2-digit" }, { second: "numeric" }, { era: "short" }].map((o) => new Date(0).toLocaleString("en", o))
  [8.64e15, -1e14].map((time) => new Date(time).toLocaleString("en", { era: "short", timeZone: "Asia/Tokyo" }))
  [{}, { hour: "numeric" }, { timeStyle: "long" }].map((o) => Intl.DateTimeFormat("en", o)).map((f) => [f.formatToParts(0), f.resolvedOptions()])
  [new Date(0).toLocaleString("en", { calendar: "iso8601" }), new Date(0).toLocaleString("en-u-hc-h23")]
  [true, false].flatMap((hour12) => ["en", "de-DE"].map((locale) => new Date(5e7).toLocaleString(locale, { hour12 })))
  new Date(0).toLocaleString("en", { month: "wide" })
  new Intl.DateTimeFormat().format(NaN)
  ["1.50", "0.99999", "12345678901234567890.10"].map(new Intl.NumberFormat().format)
  ["1.0", "1"].map((text) => new Intl.PluralRules().select(text))
  [1, 2].flatMap((n) => [undefined, "numeric"].map((minute) => new Date(4056).toLocaleString("en", { minute, second: "numeric", fractionalSecondDigits: n })))
  [new Intl.DateTimeFormat().format(0), Intl.DateTimeFormat().resolvedOptions().timeZone]
`);

const refused = lines(`
  "a".localeCompare("b", "sv")
  "a2".localeCompare("a10", undefined, { numeric: true })
  "i".toLocaleUpperCase("tr-TR")
  (1).toLocaleString("fr")
  new Intl.Collator()
  new Date(0).toLocaleDateString("en", { calendar: "buddhist" })
  new Date(0).toLocaleDateString("en-u-ca-japanese")
`);

const compared = [...dates, ...times, ...mixes, ...zones, ...changes, ...urls, ...numbers, ...others];
const input = [
  ...compared.map((key) => ({ key, value: evaluate(key) })),
  ...refused.map((key) => ({ key, value: "error" })),
];
// Few records in each call keep it below its time limit.
const cases = [];
while (input.length > 0) cases.push({ name: input[0].key, input: input.splice(0, 12), output: [] });
console.log(JSON.stringify(cases, null, 1));
