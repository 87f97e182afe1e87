// The export that sources and sinks share.

import { tagOf, toFailure } from "./errors.ts";
import type { Plugin } from "./platform.ts";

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
