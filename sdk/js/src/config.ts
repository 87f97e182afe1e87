// The configuration of a plugin, and the start of an instance.

import type { StandardSchemaV1 } from "@standard-schema/spec";
import { milliseconds } from "./duration.ts";
import { checkFields, explain, isThenable, kindOf } from "./errors.ts";
import { parseJson } from "./json.ts";

interface Types {
  string: string;
  number: number;
  integer: number;
  boolean: boolean;
  /** In milliseconds. */
  duration: number;
}
type FieldType = `${keyof Types}${"" | "[]"}${"" | "?"}`;
type TypeOf<Name> = Name extends `${infer Inner}?`
  ? TypeOf<Inner> | undefined
  : Name extends `${infer Item}[]`
    ? TypeOf<Item>[]
    : Types[Name & keyof Types];

/** Fields like `{ url: "string", tags: "string[]?" }`, or a schema of zod or another Standard Schema library. */
export type ConfigSchema = Readonly<Record<string, FieldType>> | StandardSchemaV1;
export type NoConfig = Record<never, never>;
export type ConfigOf<Schema> = Schema extends StandardSchemaV1
  ? StandardSchemaV1.InferOutput<Schema>
  : { [Name in keyof Schema]: TypeOf<Schema[Name]> };

export interface Options<Schema, Context> {
  /** The form of the pipeline's `config:`. Without it, the plugin takes none. */
  config?: Schema;
  /** Runs once in each instance. The plugin's functions get its result, if any, in place of the configuration. */
  setup?: (config: ConfigOf<Schema>) => Context | Promise<Context>;
}

/** The last parameter of a plugin's functions. */
// biome-ignore lint/suspicious/noConfusingVoidType: it is the return type of setup
export type ContextOf<Schema, Context> = [Context] extends [void] ? ConfigOf<Schema> : Context;

/** Reads the arguments that all roles share: optional options, and a function. */
export function define<Handler, Own = object>(args: unknown[], ownOptions: (keyof Own & string)[] = []) {
  const options = (args.length > 1 ? args[0] : {}) as Options<StandardSchemaV1, unknown> & Own;
  const handler = args.at(-1);
  if (typeof handler !== "function") throw new TypeError(`the last argument is ${kindOf(handler)}: pass a function`);
  checkFields("the first argument", options, ["config", "setup", ...ownOptions]);
  const readConfig = (json: string) => validate(options.config ?? {}, parseJson(json) ?? {});

  /** Returns the context. `init` must throw a text. */
  async function start(json: string, afterSetup?: () => void) {
    try {
      const config = readConfig(json);
      const context = await options.setup?.(config);
      afterSetup?.();
      return context === undefined ? config : context;
    } catch (error) {
      throw explain(error);
    }
  }
  return { options, handler: handler as Handler, readConfig, start };
}

function validate(schema: ConfigSchema, config: unknown): unknown {
  if ("~standard" in schema) {
    const result = (schema as StandardSchemaV1)["~standard"].validate(config);
    if (isThenable(result)) throw new TypeError("the configuration's schema is asynchronous: check that in setup");
    if (!result.issues) return result.value;
    const lines = result.issues.map(({ path = [], message }) => {
      const field = path.map((part) => String(typeof part === "object" ? part.key : part)).join(".");
      return field ? `"${field}": ${message}` : message;
    });
    throw new Error(lines.join("; "));
  }
  if (kindOf(config) !== "an object") throw new Error(`the configuration is ${kindOf(config)}: write a map`);
  const fields = config as Record<string, unknown>;
  checkFields("the configuration", fields, Object.keys(schema));
  return Object.fromEntries(Object.entries(schema).map(([name, type]) => [name, readField(name, type, fields[name])]));
}

function readField(name: string, type: string, value: unknown): unknown {
  if (type.endsWith("?")) return value == null ? undefined : readField(name, type.slice(0, -1), value);
  if (value === undefined) throw new Error(`"${name}" is missing: it must have the type ${type}`);
  if (type.endsWith("[]") && Array.isArray(value)) {
    return value.map((item, index) => readField(`${name}.${index}`, type.slice(0, -2), item));
  }
  if (type === "duration") return milliseconds(`"${name}"`, String(value));
  if (type === "integer" ? Number.isSafeInteger(value) : typeof value === type) return value;
  throw new Error(`"${name}" is ${kindOf(value)}: it must have the type ${type}`);
}
