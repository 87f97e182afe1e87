// Sources: a function that sends messages, and saves its position with them.

import { type ConfigOf, type ConfigSchema, type ContextOf, define, type NoConfig, type Options } from "./config.ts";
import { type Duration, milliseconds } from "./duration.ts";
import { kindOf } from "./errors.ts";
import { gauge } from "./host.ts";
import { parseJson, stringifyJson } from "./json.ts";
import { type Plugin, platform } from "./platform.ts";
import { decodeText } from "./record.ts";
import { runner } from "./run.ts";

export interface Source {
  /** Returns the last saved position, also after a restart. */
  loadPosition<T>(): T | undefined;
  /** Writes the sent messages and this position, as JSON, in one commit. */
  savePosition(position: unknown): void;
  /** Blocks. If the source is told to stop, it throws an error that ends the run in order. */
  sleep(time: Duration): void;
  /** Says that all existing data is sent: see `catches_up` of the description. */
  caughtUp(): void;
}

type Main<Context> = (source: Source, context: Context) => void | Promise<void>;

/** Defines a source. It is finished when the function returns. */
export function source(handler: Main<NoConfig>): Plugin<NoConfig>;
export function source<const Schema extends ConfigSchema = NoConfig, Context = void>(
  options: Options<Schema, Context>,
  handler: Main<NoInfer<ContextOf<Schema, Context>>>,
): Plugin<ConfigOf<Schema>>;
export function source(...args: unknown[]): Plugin {
  const definition = define<Main<unknown>>(args);
  const positions = () => platform.host["millstream:plugin/positions@0.2.0"];
  const self: Source = {
    loadPosition<T>() {
      const position = positions().load();
      return position?.length ? parseJson<T>(decodeText("the position", position)) : undefined;
    },
    savePosition: (position) => positions().save(platform.encode(stringifyJson(position))),
    sleep: (time) => platform.host["millstream:plugin/timers@0.2.0"].sleep(milliseconds("the time", time)),
    caughtUp: () => gauge("caught_up", 1),
  };
  return runner(definition, async (context) => {
    const result = await definition.handler(self, context);
    if (result !== undefined) throw new TypeError(`a source returned ${kindOf(result)}: write messages with send()`);
  });
}
