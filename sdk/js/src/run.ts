// The export that sources and sinks share.

import { duringOutage, tagOf, toFailure } from "./errors.ts";
import { type Plugin, platform } from "./platform.ts";

export function runner<Config, Context>(
  definition: { readConfig(json: string): Config; start(json: string): Promise<Context> },
  main: (context: Context) => unknown,
): Plugin<Config> {
  let context: Promise<Context>;
  const functions = {
    async init(json: string) {
      context = definition.start(json);
      // A `setup` that waits for a connection continues in `run`.
      await Promise.race([context, platform.sockets?.untilNeeded() ?? context]);
    },
    async run() {
      try {
        await main(await context);
      } catch (error) {
        const outage = platform.sockets?.outage ?? platform.sockets?.timedOut();
        if (tagOf(error) !== "stopping") throw toFailure(duringOutage(error, outage));
      }
    },
  };
  return { exports: { "millstream:plugin/run@0.2.0": functions }, readConfig: definition.readConfig };
}
