// Builds plugin.wasm from plugin.ts or plugin.js in this directory, or from the file that the argument names.
// It installs the project's packages first, so its own imports are only those of Node.js.

import { existsSync, writeFileSync } from "node:fs";
import { install } from "./install.js";

function findEntry() {
  const found = ["plugin.ts", "plugin.js"].filter((name) => existsSync(name));
  if (found.length === 1) return found[0];
  throw new Error(
    found.length === 0 ? "there is no plugin.ts or plugin.js" : "there are both plugin.ts and plugin.js: delete one",
  );
}

try {
  const entry = process.argv[2] ?? findEntry();
  install(".");
  const { bundle } = await import("./bundle.js");
  const { dataFile } = await import("./component.js");
  const { dateFiles, engineFor } = await import("./engine.js");
  const { worldOf } = await import("./world.js");
  const bundled = await bundle(entry);
  const isProfile = process.env.MILLSTREAM_PROFILE === "1";
  const { script, lines } = isProfile ? await (await import("./profile.js")).withProfiler(bundled) : bundled;
  const files = [dataFile(".millstream/plugin.js", script), dataFile(".millstream/lines.json", lines)];
  const { guessesSockets, ...world } = worldOf(bundled.script);
  // The host then runs the plugin without a tcp grant, as it did before the SDK had sockets.
  if (guessesSockets) files.push(dataFile(".millstream/guessed-tcp", ""));
  files.push(...(await dateFiles(world.locales, bundled.script)));
  writeFileSync("plugin.wasm", Buffer.concat([await engineFor(world), ...files]));
} catch (error) {
  // esbuild has shown its errors.
  if (!(error instanceof Error && "errors" in error))
    console.error(`error: ${error instanceof Error ? error.message : error}`);
  process.exitCode = 1;
}
