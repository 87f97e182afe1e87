// Unit tests, which `npm test` runs in Node.js.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Harness } from "millstream-sdk/testing";
import plugin from "./plugin.js";

test("counts the records of each key", async () => {
  const harness = new Harness(plugin);
  const { values } = await harness.run([{ key: "a" }, { key: "b" }, { key: "a" }]);
  assert.deepEqual(values, ["1", "1", "2"]);
  assert.deepEqual(harness.state("counts"), { a: 2, b: 1 });
});
