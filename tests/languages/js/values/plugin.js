// Evaluates the expression in each key, and has an output only if its result is not the one in the value.

import { transform } from "millstream-sdk";
import { evaluate } from "./evaluate.js";

// The build includes only the data whose use it sees.
Object.assign(globalThis, { used: [Intl, "".localeCompare, "iso8601"] });

export default transform((record) => {
  const result = evaluate(record.keyText());
  return result === record.text() ? null : { value: `${result} instead of ${record.text()}` };
});
