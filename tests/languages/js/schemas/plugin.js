// Replaces each value, the name of a subject, by the format and the text of that subject's latest schema.

// @ts-expect-error: the raw interfaces have no types
import { byId, getVersion } from "millstream:schemas/schemas@0.5.0";
import { transform } from "millstream-sdk";

export default transform((record) => {
  try {
    const { format, text } = byId(getVersion(record.text(), null).id);
    return { value: `${format} ${text}` };
  } catch (error) {
    return { value: Object(error).payload.tag };
  }
});
