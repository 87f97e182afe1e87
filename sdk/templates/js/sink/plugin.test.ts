// Unit tests, which `npm test` runs in Node.js.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Harness } from "millstream-sdk/testing";
import plugin from "./plugin.js";

test("sums up a poll, and commits it", async () => {
  const harness = new Harness(plugin, { config: { at_most: 10 } });
  const { outputs } = await harness.run(["a", "bcd"]);
  assert.deepEqual(outputs[0].json(), { records: 2, bytes: 4, longest: 3 });
  assert.equal(harness.committed, 2);
});
