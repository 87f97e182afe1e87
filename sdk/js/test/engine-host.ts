// Runs the engine's script and bundled plugins in a bare context of V8, with a host that answers the newest call first.

import { randomBytes } from "node:crypto";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after } from "node:test";
import { type Context, createContext, runInContext } from "node:vm";
import { build } from "esbuild";
import type { CallRequest, Imports } from "../engine/imports.ts";
import { native } from "../src/node-native.ts";
import { platform } from "../src/platform.ts";
import { Harness, type HarnessOptions, type Input } from "../src/testing.ts";
import { bundle, FOR_ENGINE } from "../tool/bundle.js";
import { ENGINE_GLOBALS } from "../tool/engine.js";
import { SDK } from "../tool/install.js";
import { worldOf } from "../tool/world.js";

type Tcp = Imports["millstream:tcp/tcp@0.5.0"];

const directory = mkdtempSync(join(tmpdir(), "millstream-js-"));
after(() => rmSync(directory, { recursive: true }));

async function engineScript(hasSockets: boolean): Promise<string> {
  const contents = `export * from "./engine/main.ts"; ${hasSockets ? 'import "./engine/sockets/install.ts";' : ""}`;
  const options = { stdin: { contents, resolveDir: SDK }, globalName: "engine", plugins: [ENGINE_GLOBALS] };
  return (await build({ ...FOR_ENGINE, ...options })).outputFiles[0].text;
}
const [plainEngine, socketEngine] = await Promise.all([false, true].map(engineScript));

export function bundled(source: string) {
  const prelude = `import { consumer, Retry, send, sink, source, state, timeZone, transform, windows } from ${JSON.stringify(join(SDK, "src/index.ts"))};
    const get = async (path, init) => (await fetch("http://service.test/" + path, init)).text();`;
  writeFileSync(join(directory, "plugin.js"), prelude + source);
  return bundle(join(directory, "plugin.js"));
}

/** The service answers with the path, unless that names an error or a redirect. */
function answer({ url }: CallRequest) {
  const path = new URL(url).pathname.slice(1);
  if (["invalid", "unavailable", "not-granted", "stopping"].includes(path))
    return { tag: "err", val: { tag: path, val: path } };
  const headers = [["location", "http://other.test/target"]];
  return { tag: "ok", val: { status: path === "moved" ? 302 : 200, headers, body: platform.encode(path) } };
}

const QUEUE = "millstream:queue/queue@0.8.0";
export const pause = (milliseconds: number) =>
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, milliseconds);

/** The engine knows only the errors of its own context. */
function inContext<T extends object>(context: Context, functions: T): T {
  const call =
    (key: string | symbol) =>
    (...args: unknown[]) => {
      try {
        const result = (functions as Record<typeof key, (...args: unknown[]) => object>)[key](...args);
        return key === "connect" ? inContext(context, result) : result;
      } catch (error) {
        throw Object.assign(runInContext("new Error()", context), error);
      }
    };
  return new Proxy(functions, { get: (_, key) => call(key) });
}

export async function run(source: string, inputs: Input[], options: HarnessOptions = {}, tcp?: Tcp) {
  const { script, lines } = await bundled(source);
  const { imports, exports, hasSockets } = worldOf(script);
  const context = createContext({ performance, atob, btoa, DOMException, Uint8Array, ArrayBuffer });
  runInContext('Symbol.dispose ??= Symbol.for("nodejs.dispose");', context);
  runInContext(hasSockets ? socketEngine : plainEngine, context);
  const dispose = runInContext("Symbol.dispose", context);
  const requests: CallRequest[] = [];
  const open: number[] = [];
  let openMax = 0;
  const openAt = (_: object, path: string) => {
    const bytes = platform.encode(path.endsWith(".js") ? script : lines);
    return { stat: () => ({ size: bytes.length }), read: () => [bytes], [dispose]() {} };
  };
  const host = {
    "millstream:tcp/tcp@0.5.0": tcp && inContext(context, tcp),
    "millstream:js/text": native,
    "millstream:plugin/log@0.2.0": { log() {} },
    "wasi:random/random@0.2.12": { getRandomBytes: randomBytes },
    "wasi:filesystem/preopens@0.2.12": { getDirectories: () => [[{ openAt }]] },
    "wasi:clocks/monotonic-clock@0.2.12": {
      subscribeDuration: (nanoseconds: number) => ({ block: () => pause(nanoseconds / 1e6), [dispose]() {} }),
    },
    "millstream:calls/calls@0.6.0": {
      start(request: CallRequest) {
        openMax = Math.max(openMax, open.push(requests.length));
        return requests.push(request) - 1;
      },
      next() {
        const call = open.pop();
        return call === undefined ? null : { call, outcome: answer(requests[call]) };
      },
    },
  };
  const [name] = exports;
  for (const each in host) if (!imports.includes(each)) Reflect.deleteProperty(host, each);
  const exported = context.engine.exported(name);
  const main = name.includes("run") ? "run" : "transform";
  const init = (config: string) => {
    const timers = platform.host["millstream:plugin/timers@0.2.0"];
    timers.sleep = pause;
    const queue = platform.host[QUEUE];
    const take = (maxRecords: number, timeoutMs: number) => {
      const { batches } = inContext(context, queue).take(maxRecords, timeoutMs);
      if (batches.length + open.length === 0) pause(timeoutMs);
      return { batches, answers: batches.length === 0 ? Math.min(open.length, 1) : 0 };
    };
    const failedResponse = () => ({ status: 503, headers: [["retry-after", "7"]], body: platform.encode("busy") });
    context.engine.connect({
      ...platform.host,
      ...host,
      [QUEUE]: imports.includes(QUEUE) ? { ...queue, take, failedResponse } : undefined,
    });
    exported.init(config);
  };
  const harness = new Harness(
    { exports: { [name]: { init, [main]: exported[main] } }, readConfig() {} },
    { queue: true, ...options },
  );
  return { ...(await harness.run(inputs)), requests, openMax, harness };
}
