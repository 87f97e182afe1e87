// Reads the data files of the component.

import { type Descriptor, imports } from "./imports.ts";

const READ_BYTES_MAX = 1 << 20;

let root: Descriptor | undefined;

export function open(path: string): Descriptor {
  root ??= imports()["wasi:filesystem/preopens@0.2.12"].getDirectories()[0]?.[0];
  if (!root) throw new Error("this host gives plugins no data files: use a later release of Millstream");
  try {
    return root.openAt({}, path.replace(/^(\.?\/)+/, ""), {}, { read: true });
  } catch (error) {
    if ((error as { payload?: string }).payload !== "no-entry") throw error;
    const message = `the plugin has no file "${path}": add it to data in plugin.toml`;
    throw Object.assign(new Error(message), { code: "ENOENT" });
  }
}

/** Fills `target` from a position on. Returns the number of bytes, which is smaller at the end of the file. */
export function readInto(file: Descriptor, target: Uint8Array, position: number): number {
  let filled = 0;
  while (filled < target.length) {
    const [bytes] = file.read(Math.min(target.length - filled, READ_BYTES_MAX), position + filled);
    if (bytes.length === 0) break;
    target.set(bytes, filled);
    filled += bytes.length;
  }
  return filled;
}

export function readFile(path: string): Uint8Array<ArrayBuffer> {
  const file = open(path);
  try {
    const bytes = new Uint8Array(file.stat().size);
    readInto(file, bytes, 0);
    return bytes;
  } finally {
    file[Symbol.dispose]();
  }
}
