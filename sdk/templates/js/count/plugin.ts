// my-plugin: counts the records of each key. The counts are state, which survives restarts.

import { state, transform } from "millstream-sdk";

const counts = state<number>("counts");

export default transform((record) => {
  const count = counts.update(record.key, (before = 0) => before + 1);
  return { json: count };
});
