// Loads the plugin's script, which is a data file, and maps its stack traces to the author's files.

import { type Plugin, platform } from "../src/platform.ts";
import { readFile } from "./files.ts";
import { nodeModule } from "./node.ts";

/** QuickJS calls all evaluated code `<input>`. These empty lines tell the script from the code that libraries generate. */
const LINES_BEFORE = 20_000;

/** By line of the script: columns, and the places that begin there. A place outside of the author's files is empty. */
let places: Record<number, [column: number, place: string][]> | undefined;

export function readText(path: string): string {
  return platform.decode(readFile(path)) as string;
}

/** They run when an instance starts, which may take much longer than a call of an ingest. */
export const preparations: (() => unknown)[] = [];

export function loadPlugin(): Plugin {
  for (const prepare of preparations) prepare();
  const source = `(function (module, require) {${"\n".repeat(LINES_BEFORE)}${readText(".millstream/plugin.js")}\n})`;
  const module: { exports: { default?: Plugin } } = { exports: {} };
  // biome-ignore lint/security/noGlobalEval: the script is the plugin
  globalThis.eval(source)(module, (name: string) => {
    if (name.startsWith("node:")) return nodeModule(name.slice("node:".length).split("?")[0]);
    if (!Object.hasOwn(platform.host, name))
      throw new Error(`the module "${name}" is not part of the plugin: import it by a literal name`);
    return { ...Reflect.get(platform.host, name) };
  });
  const plugin = module.exports.default;
  if (!plugin?.exports)
    throw new Error(
      "the default export is not a plugin: write export default transform(…), or sink, consumer or source",
    );
  return plugin;
}

export function locate(stack: string): string | undefined {
  places ??= JSON.parse(readText(".millstream/lines.json"));
  for (const [, line, column] of stack.matchAll(/<input>:(\d+):(\d+)/g)) {
    const columns = places?.[Number(line) - 1 - LINES_BEFORE];
    const place = columns?.findLast(([start]) => start < Number(column))?.[1];
    if (place) return place;
  }
  return undefined;
}
