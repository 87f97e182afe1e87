// Unit tests, which `npm test` runs in Node.js.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Harness } from "millstream-sdk/testing";
import plugin from "./plugin.js";

test("sums up each record, and rejects one that is too long", async () => {
  const harness = new Harness(plugin, { config: { at_most: 3 } });
  const { outputs, rejected } = await harness.run(["too long", "bcd"]);
  assert.deepEqual(outputs[0].json(), { bytes: 3, attempt: 1 });
  assert.match(rejected[0].reason, /has 8 bytes/);
  assert.equal(harness.committed, 2);
});
