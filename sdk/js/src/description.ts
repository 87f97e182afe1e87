// The optional exports of a plugin. docs/reference/descriptions.md explains the fields.

import { explain } from "./errors.ts";
import { parseJson, stringifyJson } from "./json.ts";
import type { Plugin } from "./platform.ts";

type Flag =
  | "keeps_order"
  | "needs_order"
  | "marks_changes"
  | "keeps_records"
  | "keeps_values"
  | "keeps_time"
  | "catches_up"
  | "decodes"
  | "reads_csv"
  | "is_slow"
  | "writes_once"
  | "encodes"
  | "sets_time"
  | "state_is_optional"
  | "ticks"
  | "starts"
  | "joins";

export interface Description extends Partial<Record<Flag, boolean>> {
  groups?:
    | "key"
    | { fields: (string | { first: number; of: string })[] }
    | { equal: string[] }
    | { tables: { everywhere?: string } };
  keys?: "kept" | "converted" | "changed" | "hashed";
  takes?: "any" | "events" | "changes" | "rows" | "marked_rows";
  writes?: "events" | "table" | "updates";
  waits?: "never" | "for_order" | "for_time";
  grows_with?: "groups" | "windows" | "recent_records" | "versions";
  reads?: "json" | "bytes";
  ends?: "certainly" | { never: string };
  delay_ms?: number;
  wait_ms?: number;
  window_ms?: number;
  fields?: string[];
  combines?: { numbers?: string[]; slice_ms?: number };
  looks_up?: string;
  state?: string;
  state_sets?: string;
  versions_of?: string;
  warning?: string;
}

/** The version that has made the state. */
export interface Earlier {
  config: Record<string, unknown> | null;
  is_other_component: boolean;
  has_rows: boolean;
  format: number | null;
}

export interface Effect {
  message: string;
  remedy?: string;
  refuses?: boolean;
}

/** Returns the plugin with another interface of the contract, such as `diagnostics`. Write its full name as a literal. */
export function implement<Config>(plugin: Plugin<Config>, name: string, functions: object): Plugin<Config> {
  return { ...plugin, exports: { ...plugin.exports, [name]: functions } };
}

/** Returns the plugin with a description for the planner. */
export function describe<Config>(plugin: Plugin<Config>, make: (config: Config) => Description): Plugin<Config> {
  return implement(plugin, "millstream:plan/description@0.6.0", {
    describe: (config: string) => answer(() => make(plugin.readConfig(config))),
  });
}

/** Returns the plugin with a function that names the effects of a change on the state. */
export function compare<Config>(
  plugin: Plugin<Config>,
  make: (config: Config, earlier: Earlier) => Effect[],
): Plugin<Config> {
  return implement(plugin, "millstream:plan/comparison@0.6.0", {
    compare: (config: string, earlier: string) => answer(() => make(plugin.readConfig(config), parseJson(earlier))),
  });
}

function answer(make: () => unknown): string {
  try {
    return stringifyJson(make());
  } catch (error) {
    throw explain(error);
  }
}
