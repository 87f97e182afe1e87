// Builds the engine for a world, once for all projects of a user.

import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { homedir } from "node:os";
import { basename, dirname, join } from "node:path";
import { build } from "esbuild";
import { FOR_ENGINE } from "./bundle.js";
import { alphabet } from "./collation.js";
import { dataFile, linkText } from "./component.js";
import { datePatterns } from "./date-patterns.js";
import { digest, install, readIfThere, SDK } from "./install.js";
import { zoneNames } from "./zone-names.js";

/** @import { World } from "./world.js" */

const CACHE = join(process.env.XDG_CACHE_HOME || join(homedir(), ".cache"), "millstream", "js");

/** In the order in which they load. With all locales they have 250 MB, so they are installed in the cache, on demand. */
const INTL_PACKAGES = {
  "@formatjs/intl-getcanonicallocales": "4.0.1",
  "@formatjs/intl-locale": "5.6.0",
  "@formatjs/intl-pluralrules": "7.2.1",
  "@formatjs/intl-numberformat": "10.2.1",
  "@formatjs/intl-datetimeformat": "8.2.2",
};

/**
 * FormatJS follows a proposal by which the text "1.50" keeps its zero. Node.js writes 1.5, and no option chooses that.
 * @type {import("esbuild").Plugin}
 */
const NO_TRAILING_ZEROS = {
  name: "no-trailing-zeros",
  setup: (bundler) =>
    bundler.onLoad({ filter: /intl-(numberformat|pluralrules).polyfill-force\.js$/ }, ({ path }) => ({
      contents: readIfThere(path).replace(/record\?\.string\w*DigitCount \|\| 0/g, "0"),
    })),
};

/**
 * readable-stream depends on polyfills of these two. It must have the engine's `Buffer`, and a `nextTick` without a timer.
 * @type {import("esbuild").Plugin}
 */
export const ENGINE_GLOBALS = {
  name: "engine-globals",
  setup(bundler) {
    bundler.onResolve({ filter: /^(buffer|process\/)$/ }, ({ path }) => ({ path, namespace: "global" }));
    bundler.onLoad({ filter: /^/, namespace: "global" }, ({ path }) => ({
      contents: `module.exports = ${path === "buffer" ? "{ Buffer, Blob }" : "process"};`,
    }));
  },
};

/**
 * Gives engine/web/zone.ts the lookup of offsets. FormatJS offers them only in a formatted date, which is far slower.
 * @type {import("esbuild").Plugin}
 */
const ZONE_OFFSETS = {
  name: "zone-offsets",
  setup: (bundler) =>
    bundler.onLoad({ filter: /intl-datetimeformat.polyfill-force\.js$/ }, ({ path }) => ({
      contents: `${readIfThere(path)}
        DateTimeFormat.offsetsOf = (format) => {
          const { dataTimeZone, timeZone } = getInternalSlots(format);
          const rows = DateTimeFormat.tzData[dataTimeZone ?? timeZone];
          if (rows) return (time) => TimeZoneOffset(time, rows)[0];
          const seconds = getApplicableZoneData(0, dataTimeZone ?? timeZone, {})[0] / 1e9;
          return () => seconds;
        };`,
    })),
};

/** @param {World} world */
export async function engineFor(world) {
  const sources = [join(SDK, "package.json"), ...["engine", "src", "tool", "wit"].flatMap(sourcesIn)];
  const directory = await cached(`engine-${digest([world, sources.map(readIfThere)])}`, async (scratch) => {
    console.error("building an engine for this plugin's imports; later builds reuse it");
    // Held at 0.4: later releases make BigInts of offsets and times, which plugins get as numbers.
    const { componentize } = await import("componentize-qjs");
    const { compile } = await import("watr");
    const witPath = join(scratch, "wit");
    writeWit(witPath, world);
    const { component } = await componentize({ witPath, jsSource: await engineScript(world), sync: true });
    writeFileSync(
      join(scratch, "engine.wasm"),
      linkText(component, compile(readIfThere(join(SDK, "engine/text.wat")))),
    );
    rmSync(witPath, { recursive: true });
  });
  return readFileSync(join(directory, "engine.wasm"));
}

/** @param {string} directory */
function sourcesIn(directory) {
  const paths = readdirSync(join(SDK, directory), { recursive: true, encoding: "utf8" });
  return paths
    .filter((path) => /\.(ts|js|wit|wat)$/.test(path))
    .sort()
    .map((path) => join(SDK, directory, path));
}

/**
 * Returns a directory of the cache. It appears complete or not at all, also if several builds run.
 * @param {string} name
 * @param {(scratch: string) => unknown} fill
 */
async function cached(name, fill) {
  const directory = join(CACHE, name);
  if (existsSync(directory)) return directory;
  mkdirSync(CACHE, { recursive: true });
  const scratch = mkdtempSync(`${directory}.`);
  try {
    await fill(scratch);
    renameSync(scratch, directory);
  } catch (error) {
    rmSync(scratch, { recursive: true, force: true });
    if (!existsSync(directory)) throw error;
  }
  return directory;
}

/**
 * @param {string} directory
 * @param {World} world
 */
function writeWit(directory, { imports, exports }) {
  for (const path of sourcesIn("wit")) {
    const target = join(directory, "deps", digest(dirname(path).slice(SDK.length)));
    mkdirSync(target, { recursive: true });
    writeFileSync(join(target, basename(path)), readFileSync(path));
  }
  const items = [
    ...imports.map((name) => `import ${name.replace("millstream:js/", "")};`),
    ...exports.map((name) => `export ${name};`),
  ];
  writeFileSync(
    join(directory, "engine.wit"),
    `${readIfThere(join(SDK, "engine/engine.wit"))}\nworld plugin {\n${items.join("\n")}\n}\n`,
  );
}

/** @param {World} world */
async function engineScript({ imports, exports, locales, collates, hasSockets }) {
  /** @type {(name: string) => string} */
  const identifier = (name) => name.replace(/.*\/|@.*/g, "").replace(/-(.)/g, (_, letter) => letter.toUpperCase());
  const contents = [
    'import { connect, exported } from "./engine/main.ts";',
    ...(hasSockets ? ['import "./engine/sockets/install.ts";'] : []),
    ...(locales.length > 0 ? await intlFiles(locales) : []).map((path) => `import ${JSON.stringify(path)};`),
    ...imports.map((name, index) => `import import${index} from "${name}";`),
    `connect({ ${imports.map((name, index) => `"${name}": import${index}`)} });`,
    ...exports.map((name) => `export const ${identifier(name)} = exported("${name}");`),
  ].join("\n");
  const { outputFiles } = await build({
    ...FOR_ENGINE,
    stdin: { contents, resolveDir: SDK },
    define: {
      ...FOR_ENGINE.define,
      LOCALES: JSON.stringify(locales),
      ALPHABET: collates ? JSON.stringify(alphabet()) : "undefined",
    },
    plugins: [NO_TRAILING_ZEROS, ENGINE_GLOBALS, ZONE_OFFSETS],
    tsconfigRaw: {},
    format: "esm",
    minifyWhitespace: true,
  });
  return outputFiles[0].text;
}

/**
 * Returns the data files of engine/web/date-format.ts. In the engine's snapshot, they would be five times as large.
 * @param {string[]} locales
 * @param {string} script
 */
export async function dateFiles(locales, script) {
  const tools = ["date-patterns.js", "zone-names.js"].map((name) => readIfThere(join(SDK, "tool", name)));
  const parts = ["zones", "gregory", ...(/["'`-]iso8601/.test(script) ? ["iso8601"] : [])];
  const files = [];
  for (const locale of new Set(locales.map((name) => name.toLowerCase().replace(/^en$/, "en-us")))) {
    for (const part of parts) {
      const version = digest([locale, part, tools, INTL_PACKAGES, process.versions]);
      const directory = await cached(`dates-${version}`, async (scratch) => {
        console.error(`reading date formats from Node.js (${locale}, ${part}); later builds reuse them`);
        const data = part === "zones" ? zoneNames(await zoneIds(), locale) : datePatterns(locale, part);
        writeFileSync(join(scratch, "data.json"), JSON.stringify(data));
      });
      files.push(dataFile(`.millstream/dates/${locale}/${part}.json`, readIfThere(join(directory, "data.json"))));
    }
  }
  return files;
}

/** Node.js does not list aliases like US/Eastern, so this adds all strings in FormatJS that could be one. */
async function zoneIds() {
  const root = join(await intlPackages(), "node_modules/@formatjs/intl-datetimeformat");
  const strings = readIfThere(join(root, "polyfill-force.js")).match(/(?<=")[A-Z][\w/+-]+(?=")/g) ?? [];
  return [...new Set([...Intl.supportedValuesOf("timeZone"), ...strings])];
}

function intlPackages() {
  return cached(`intl-${digest(INTL_PACKAGES)}`, (scratch) => {
    writeFileSync(join(scratch, "package.json"), JSON.stringify({ dependencies: INTL_PACKAGES }));
    install(scratch);
  });
}

/** @param {string[]} locales */
async function intlFiles(locales) {
  const directory = await intlPackages();
  const roots = Object.keys(INTL_PACKAGES).map((name) => join(directory, "node_modules", name));
  const localeDirectories = roots.map((root) => join(root, "locale-data")).filter((path) => existsSync(path));
  return [
    ...roots.map((root) => join(root, "polyfill-force.js")),
    "./engine/web/intl-data.ts",
    ...localeDirectories.flatMap((path) => locales.map((locale) => localeFile(path, locale))),
    join(directory, "node_modules/@formatjs/intl-datetimeformat/add-all-tz.js"),
    "./engine/web/intl.ts",
  ];
}

/**
 * @param {string} directory
 * @param {string} locale
 */
function localeFile(directory, locale) {
  const { language, script, region } = new Intl.Locale(locale).maximize();
  const names = [locale, `${language}-${script}-${region}`, `${language}-${script}`, language];
  const path = names.map((name) => join(directory, `${name}.js`)).find((each) => existsSync(each));
  if (!path) throw new Error(`package.json names the unknown locale ${locale}`);
  return path;
}
