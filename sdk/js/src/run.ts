// The export that sources and sinks share.

import { tagOf, toFailure } from "./errors.ts";
import { type Plugin, platform } from "./platform.ts";

/** Set by `send`. A sink that does not use `send` must not name the producer, or it would need a `to:`. */
export const outlet: { send?: (messages: Uint8Array) => void } = {};

export function runner<Config, Context>(
  definition: { readConfig(json: string): Config; start(json: string): Promise<Context> },
  main: (context: Context) => unknown,
): Plugin<Config> {
  let context: Context;
  const functions = {
    async init(json: string) {
      context = await definition.start(json);
    },
    async run() {
      try {
        await main(context);
      } catch (error) {
        if (tagOf(error) !== "stopping") throw toFailure(error);
      }
    },
  };
  return { exports: { "millstream:plugin/run@0.2.0": functions }, readConfig: definition.readConfig };
}

export function isStopping(): boolean {
  return platform.host["millstream:plugin/timers@0.2.0"].stopping();
}
