// Unit tests, which `npm test` runs in Node.js.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Harness } from "millstream-sdk/testing";
import plugin from "./plugin.js";

test("continues at its position", async () => {
  const harness = new Harness(plugin, { config: { text: "tick", every_ms: 1000 }, position: 3, stopAfter: 2 });
  const { values } = await harness.run();
  assert.deepEqual(values, ["tick 4", "tick 5"]);
  assert.equal(harness.position, 5);
});
