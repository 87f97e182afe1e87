// The job of the benchmark: parses JSON, adds a field, and writes it.

import { transform } from "millstream-sdk";

export default transform((record) => {
  const json = record.json();
  json.seen = true;
  return { json };
});
