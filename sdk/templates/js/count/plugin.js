// my-plugin: counts the records of each key. The counts are state, which survives restarts.

import { get, write } from "millstream:state/stores@0.3.0";
import { keepThrownText } from "./errors.js";
import { decode, encode } from "./utf8.js";

const STORE = "counts";

/** Gets the pipeline's `config:` as JSON. What it throws refuses it, and is shown to whoever deploys the plugin. */
function init(text) {
  if (text !== "null" && text !== "{}") throw "this plugin has no configuration";
}

/** Gets one batch. Its changes of the state are written together with its outputs, or not at all. */
function transformBatch(batch, messages) {
  const outputs = [];
  const rejected = [];
  const counts = readCounts(messages);
  messages.forEach(({ key, headers }, index) => {
    if (key == null) {
      rejected.push({ index, reason: "the key is null" });
      return;
    }
    const entry = counts.get(String(key));
    entry.count += 1;
    outputs.push({ index, body: { key, value: encode(String(entry.count)), headers } });
  });
  const changes = [...counts.values()].map(({ key, count }) => ({ key, value: encode(String(count)) }));
  orStop(() => write(STORE, changes));
  return { outputs, rejected };
}

/** Returns the counts of all keys in the batch, by the key's bytes as text. One call reads them all. */
function readCounts(messages) {
  const counts = new Map();
  for (const { key } of messages) {
    if (key != null) counts.set(String(key), { key, count: 0 });
  }
  const entries = [...counts.values()];
  const values = orStop(() => get(STORE, entries.map(({ key }) => key)));
  values.forEach((value, i) => {
    if (value != null) entries[i].count = Number(decode(value.bytes));
  });
  return counts;
}

/** Calls the host. An error of the state stops the stage: a person has to look. */
function orStop(call) {
  try {
    return call();
  } catch (error) {
    throw { tag: "stop", val: (error.payload ?? error).val ?? String(error) };
  }
}

export const transform = { init, transform: keepThrownText(transformBatch) };
