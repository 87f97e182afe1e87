// The engine: QuickJS with the web's globals, as a snapshot that has nothing of a plugin but its imports and exports.

import "./promise.ts";
import "./date.ts";
import "./locale.ts";
import type { Contract } from "../src/contract.ts";
import { explain, tagOf, toFailure } from "../src/errors.ts";
import { refuseLossyJson } from "../src/json.ts";
import { type Plugin, platform } from "../src/platform.ts";
import type { Imports } from "./imports.ts";
import { checkAwaited, complete } from "./loop.ts";
import { claimState, run, serve } from "./scheduler.ts";
import { loadPlugin, locate } from "./script.ts";
import { startClock } from "./web/globals.ts";

type Functions = Record<string, (...args: unknown[]) => unknown>;

let plugin: Plugin | undefined;

/** Runs before the snapshot is taken, so it must not call an import. */
export function connect(host: Imports): void {
  const { encode, ...native } = host["millstream:js/text"];
  Object.assign(platform, native, {
    host: host as Contract,
    allowsProxies: true,
    locate,
    run,
    serve,
    claimState,
    checkAwaited,
    hasState: false,
  });
  platform.encode = (text) => encode(text.toWellFormed());
  Error.stackTraceLimit = 40;
  refuseLossyJson();
}

/** Returns the object that the component exports for an interface. The first call of an instance loads the script. */
export function exported(name: string): Functions {
  return new Proxy(
    {},
    {
      get:
        (_, key: string) =>
        (...args: unknown[]) =>
          call(name, key, args),
    },
  );
}

function call(name: string, key: string, args: unknown[]): unknown {
  try {
    if (!plugin) {
      startClock();
      plugin = loadPlugin();
    }
    const functions = plugin.exports[name] as Functions | undefined;
    if (!functions?.[key])
      throw new Error(
        `the default export lacks "${key}" of ${name}: export the result of describe, compare or implement`,
      );
    return complete(() => functions[key](...args), key === "run");
  } catch (error) {
    // The SDK throws the errors of the contract as they are.
    if (!(error instanceof Error) && plugin) throw error;
    if (key === "run" && tagOf(error) === "stopping") return undefined;
    throw key === "run" || key === "transform" ? toFailure(error) : explain(error);
  }
}
