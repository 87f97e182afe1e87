// Runs `npm install` if the packages of a directory have changed.

import { spawnSync } from "node:child_process";
import { createHash } from "node:crypto";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

export const SDK = fileURLToPath(new URL("..", import.meta.url));

/** @param {unknown} value */
export function digest(value) {
  return createHash("sha256").update(JSON.stringify(value)).digest("hex").slice(0, 32);
}

/** @param {string} path */
export function readIfThere(path) {
  return existsSync(path) ? readFileSync(path, "utf8") : "";
}

/** @param {string} directory */
export function install(directory) {
  const manifests = [join(directory, "package.json"), join(directory, "package-lock.json"), join(SDK, "package.json")];
  if (!existsSync(manifests[0])) throw new Error("there is no package.json");
  const stamp = join(directory, "node_modules", ".millstream-installed");
  if (readIfThere(stamp) === digest(manifests.map(readIfThere))) return;
  // Install scripts build native code, which a plugin can't use.
  const args = ["install", "--no-audit", "--no-fund", "--ignore-scripts"];
  const { status, error } = spawnSync("npm", args, { cwd: directory, stdio: "inherit" });
  if (status !== 0) throw new Error(`npm install failed: ${error?.message ?? "see above"}`);
  writeFileSync(stamp, digest(manifests.map(readIfThere)));
}
