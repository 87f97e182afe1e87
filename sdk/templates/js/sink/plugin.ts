// my-plugin: writes a summary of each record.

import { counter, send, sink } from "millstream-sdk";

// The function may be async. Records with different keys then run at the same time, and those of one key in their order.
// Returning acknowledges the record. A failed `fetch`, or `throw new Retry("why", { after: "1m" })`, repeats only this record.
export default sink({ config: { at_most: "integer" } }, (record, config) => {
  const bytes = record.value?.length ?? 0;
  // Any other error rejects the record, and the pipeline's `on_error` applies.
  if (bytes > config.at_most) throw new Error(`the value has ${bytes} bytes, and the limit is ${config.at_most}`);
  counter("records");
  send({ key: record.key, json: { bytes, attempt: record.attempt } });
});
