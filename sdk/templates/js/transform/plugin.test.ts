// Unit tests, which `npm test` runs in Node.js.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Harness } from "millstream-sdk/testing";
import plugin from "./plugin.js";

test("keeps errors, and masks the password", async () => {
  const harness = new Harness(plugin, { config: { contains: "error", mask: "hunter2" } });
  const { values } = await harness.run(["error: hunter2", "all is well"]);
  assert.deepEqual(values, ["error: ***"]);
});
