// my-plugin: polls records, writes a summary of each poll, and commits.

import { consumer, counter, send } from "millstream-sdk";

// To handle one record at a time, write `sink((record) => { … })`: the SDK then polls and commits.
export default consumer({ config: { at_most: "integer" } }, ({ poll, commit }, config) => {
  // When the plugin is told to stop, `poll` ends the loop.
  for (;;) {
    const lengths = poll(config.at_most).map((record) => record.value?.length ?? 0);
    if (lengths.length === 0) continue;
    counter("records", lengths.length);
    const bytes = lengths.reduce((sum, length) => sum + length);
    send({ json: { records: lengths.length, bytes, longest: Math.max(...lengths) } });
    commit();
  }
});
