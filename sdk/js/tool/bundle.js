// Bundles a plugin with its packages into one script.

import { existsSync } from "node:fs";
import { builtinModules } from "node:module";
import { join, resolve } from "node:path";
import { decode } from "@jridgewell/sourcemap-codec";
import { build } from "esbuild";
import { readIfThere, SDK } from "./install.js";

/** The settings for all code that runs in the engine. engine/promise.ts says why async functions are converted. */
export const FOR_ENGINE = /** @satisfies {import("esbuild").BuildOptions} */ ({
  bundle: true,
  write: false,
  platform: "browser",
  conditions: ["worker", "module"],
  target: "es2023",
  supported: { "async-await": false, "async-generator": false, "for-await": false, "dynamic-import": false },
  define: { "process.env.NODE_ENV": '"production"' },
  external: ["millstream:*", "wasi:*"],
  logLevel: "warning",
});

/** The modules of Node.js that come from unenv. The engine answers for all others. */
const PURE_MODULES = [
  "assert",
  "assert/strict",
  "path",
  "punycode",
  "querystring",
  "string_decoder",
  "url",
  "util",
  "util/types",
];

const CONNECTS = /\b(connect|createConnection|Socket)\b/;

/** @type {import("esbuild").Plugin} */
const nodeModules = {
  name: "node",
  setup(bundler) {
    bundler.onResolve({ filter: new RegExp(`^(node:.*|${builtinModules.join("|")})$`) }, ({ path, kind, importer }) => {
      const name = path.replace("node:", "");
      // The one of unenv needs native async generators.
      if (name === "events") return bundler.resolve("events/events.js", { kind, resolveDir: SDK });
      // world.js looks for this mark. Some packages import `net` only for `isIP`, and must not need a grant for that.
      if ((name === "net" || name === "tls") && CONNECTS.test(readIfThere(importer)))
        return { path: `node:${name}?connects`, external: true };
      if (!PURE_MODULES.includes(name)) return { path: `node:${name}`, external: true };
      if (kind === "require-call") return { path: name, namespace: "node_modules" };
      return bundler.resolve(`unenv/node/${name}`, { kind, resolveDir: SDK });
    });
    bundler.onLoad({ filter: /^/, namespace: "node_modules" }, ({ path }) => {
      return { contents: `module.exports = require("unenv/node/${path}").default;`, resolveDir: SDK };
    });
    bundler.onResolve(
      { filter: /\.node$|^(bindings|node-gyp-build|(@mapbox\/)?node-pre-gyp)$/ },
      ({ path, importer, resolveDir }) => {
        if ([".js", ".ts"].some((extension) => existsSync(join(resolveDir, path + extension)))) return undefined;
        const name = /.*node_modules\/((?:@[^/]+\/)?[^/]+)/.exec(importer)?.[1] ?? path;
        return {
          errors: [
            {
              text: `${name} has native code, which a plugin can't run: use a package in pure JavaScript, such as one for browsers`,
            },
          ],
        };
      },
    );
  },
};

/** @param {string} entry */
export async function bundle(entry) {
  const { outputFiles } = await build({
    ...FOR_ENGINE,
    entryPoints: [entry],
    outfile: "script.js",
    format: "cjs",
    // It also removes comments, in which world.js would find names.
    minifyWhitespace: true,
    legalComments: "eof",
    sourcemap: "external",
    sourcesContent: false,
    plugins: [nodeModules],
  });
  const [map, script] = outputFiles.map((file) => file.text);
  return { script, map, lines: authorsLines(JSON.parse(map)) };
}

/**
 * Reduces a source map to the table that engine/script.ts reads.
 * @param {{ sources: string[], mappings: string }} map
 */
function authorsLines({ sources, mappings }) {
  const isOwn = sources.map((path) => !path.includes("node_modules") && !resolve(path).startsWith(join(SDK, "src")));
  const lines = decode(mappings).flatMap((segments, number) => {
    const places = segments.map(([column, source = -1, line = 0]) => [
      column,
      isOwn[source] ? `${sources[source]}:${line + 1}` : "",
    ]);
    const changes = places.filter(([, place], index) => place !== (places[index - 1]?.[1] ?? ""));
    return changes.length > 0 ? [[number, changes]] : [];
  });
  return JSON.stringify(Object.fromEntries(lines));
}
