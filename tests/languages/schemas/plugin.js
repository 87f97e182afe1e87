// Replaces each value, the name of a subject, by the format and the text of that subject's latest schema.

import { byId, getVersion } from "millstream:schemas/schemas@0.5.0";
import { decode, encode } from "./utf8.js";

function describe(subject) {
  try {
    const { format, text } = byId(getVersion(subject, undefined).id);
    return `${format} ${text}`;
  } catch (error) {
    return (error.payload ?? error).tag;
  }
}

function transformBatch(batch, messages) {
  const output = ({ key, value, headers }, index) => ({
    index,
    body: { key, value: encode(describe(decode(value))), headers },
  });
  return { outputs: messages.map(output), rejected: [] };
}

export const transform = { init() {}, transform: transformBatch };
