// Tests the SDK through its harness.

import assert from "node:assert/strict";
import { test } from "node:test";
import * as sdk from "../src/index.ts";
import { Reader, Writer } from "../src/packed.ts";
import { Harness } from "../src/testing.ts";

test("numbers survive packing", () => {
  const numbers = [0, -1, 63, 64, -65, 2 ** 31, -(2 ** 40), Number.MAX_SAFE_INTEGER];
  const writer = new Writer(0);
  for (const number of numbers) writer.varint(number);
  const reader = new Reader(writer.finish());
  for (const number of numbers) assert.equal(reader.varint(), number);
});

test("large integers stay exact at any place", () => {
  for (let padding = 0; padding < 40; padding++) {
    for (const middle of ["", '"12345678901234567890",', "0.30000000000000004,", '"\\" 12345678901234567890",']) {
      const text = `["${"1".repeat(padding)}",${middle}${padding % 2 ? "-" : ""}9007199254740993]`;
      assert.equal(sdk.stringifyJson(sdk.parseJson(text)), text);
    }
  }
  assert.equal(sdk.parseJson("9007199254740993"), 9007199254740993n);
  assert.equal(sdk.parseJson("9007199254740991"), 9007199254740991);
});

test("an output keeps the fields that it leaves out", async () => {
  const plugin = sdk.transform((record) => [
    record,
    { headers: { b: "3" }, topic: "t" },
    { key: null, value: "", headers: [], timestamp: 9 },
  ]);
  const { outputs } = await new Harness(plugin).run([
    { key: "k", value: "v", headers: { a: "1", b: "2" }, timestamp: 7 },
  ]);
  const shown = outputs.map((each) =>
    [each.topic, each.key?.length, each.text(), each.header("a"), each.header("b"), each.timestamp].join(),
  );
  assert.deepEqual(shown, ["output,1,v,1,2,7", "t,1,v,1,3,7", "output,,,,,9"]);
});

test("mistakes are named, and write nothing", async () => {
  const mistakes: [(record: sdk.InputRecord) => unknown, RegExp][] = [
    [() => undefined, /returned undefined/],
    [(record) => [record, { index: 0, value: "x" }], /unknown field "index"/],
    [() => ({ value: undefined }), /value of an output is undefined/],
    [() => ({ value: {} }), /write \{ json \}/],
    [() => ({}), /no fields/],
    [() => true, /an output is a boolean/],
    [() => [Promise.resolve(null)], /await missing/],
    [() => ({ json: { tags: new Set() } }), /can't hold an instance of Set/],
    [() => ({ partition: -1 }), /partition is -1/],
    [(record) => Object.assign(record, { json: {} }), /record.json can't be set/],
    [(record) => record.json(), /^sdk.test.ts:\d+: SyntaxError/],
  ];
  for (const [mistake, reason] of mistakes) {
    const plugin = sdk.transform((record) => (record.offset === 1 ? (mistake(record) as null) : record));
    const { values, rejected } = await new Harness(plugin).run(["a", "b", "c"]);
    assert.deepEqual(values, ["a", "c"]);
    assert.match(rejected[0].reason, reason);
  }
});

test("the configuration is checked, and setup makes the context", async () => {
  const plugin = sdk.transform(
    { config: { wait: "duration", tags: "string[]?" }, setup: ({ wait }) => ({ json: [wait + 1, sdk.secret("s")] }) },
    (_, { json }) => ({ json }),
  );
  const run = (config: unknown) => new Harness(plugin, { config, secrets: { s: "x" } }).run(["a"]);
  assert.deepEqual((await run({ wait: "1.5s" })).values, ['[1501,"x"]']);
  await assert.rejects(run({}), /"wait" is missing/);
  await assert.rejects(run({ wait: "1s", tag: 1 }), /unknown field "tag"/);
  await assert.rejects(run({ wait: "1s", tags: [1] }), /"tags.0" is a number/);
});

test("a rejected record leaves no state and no timer", async () => {
  const lists = sdk.state<string[]>("lists");
  const timers = sdk.timers();
  const plugin = sdk.transform({ onTimer: (timer) => ({ value: timer.key }) }, (record) => {
    lists.update("k", (list = []) => [...list, record.text()], "1m");
    timers.set("wall", record.text(), 0);
    if (record.text() === "bad") throw new Error("bad");
    if (record.text() === "later") throw new sdk.Retry("later");
    return null;
  });
  const harness = new Harness(plugin);
  await assert.rejects(harness.run(["x", "later"]), sdk.Retry);
  await harness.run(["a", "bad", "b"]);
  assert.deepEqual(harness.state("lists"), { k: ["a", "b"] });
  assert.deepEqual((await harness.advanceClock("1m")).values, ["a", "b"]);
  assert.deepEqual(harness.state("lists"), {});
});

test("a scan sees all changes, over several pages", async () => {
  const store = sdk.state<number>("scanned");
  const key = (number: number) => Uint8Array.of(255, number >> 8, number);
  const plugin = sdk.transform(({ offset }) => {
    for (let number = offset; number < 1200; number += 2) store.put(key(number), number);
    if (offset === 0) return null;
    store.put("other", -1);
    store.delete(key(0));
    return { json: Array.from(store.scan(Uint8Array.of(255)), (entry) => entry[1]) };
  });
  const { outputs } = await new Harness(plugin).run(["", ""]);
  assert.deepEqual(outputs[0].json(), [...Array(1200).keys()].slice(1));
});

test("tables are read, and older formats are converted", async () => {
  const prices = sdk.table<number>("prices");
  const old = sdk.state("totals");
  const first = sdk.transform((record) => ({ json: old.update("k", () => prices.get(record.value)) }));
  const harness = new Harness(first, { tables: { prices: { tea: 7 } } });
  await harness.run(["tea"]);
  const totals = sdk.state("totals", { format: 1, older: { 0: (sum: number) => ({ sum }) } });
  harness.upgrade(sdk.transform(() => ({ json: totals.get("k") })));
  assert.deepEqual((await harness.run([""])).values, ['{"sum":7}']);
});

function counting(open: () => sdk.Windows<number>) {
  return sdk.transform(
    {
      setup: open,
      onTimer: (timer, counts) =>
        counts.closed(timer).map(({ start, end, value }) => ({ value: `${start}-${end}:${value}` })),
    },
    (record, counts) => {
      counts.update(record.key, record.timestamp, (count = 0) => count + 1);
      return null;
    },
  );
}

const at = (...times: number[]) => times.map((timestamp) => ({ key: "k", timestamp }));

test("hopping windows close after their grace", async () => {
  const harness = new Harness(counting(() => sdk.windows("hops", { size: 10, every: 5, grace: 2 })));
  assert.deepEqual((await harness.run(at(1, 6, 11))).values, []);
  assert.deepEqual((await harness.run(at(12))).values, ["0-10:2"]);
  const { values, rejected } = await harness.run(at(2, 7, 17));
  assert.deepEqual(values, ["5-15:4"]);
  assert.match(rejected[0].reason, /late: .* 10 ms ahead/);
  assert.equal(harness.metrics.late_records, 2);
});

test("after a change of size and grace, each record counts once", async () => {
  const harness = new Harness(counting(() => sdk.windows("changed", { size: 10 })));
  await harness.run(at(1, 12));
  harness.upgrade(counting(() => sdk.windows("changed", { size: 25, grace: 8 })));
  const { values, rejected } = await harness.run(at(2, 13, 22, 26));
  assert.deepEqual([values, rejected.length], [[], 1]);
  assert.deepEqual((await harness.run(at(14, 60))).values, ["10-20:3", "20-25:1", "25-50:1"]);
});

test("a record between two sessions joins them", async () => {
  const harness = new Harness(counting(() => sdk.sessions<number>("visits", { gap: 10, join: (a, b) => a + b })));
  assert.deepEqual((await harness.run(at(25, 0, 15, 8))).values, ["0-25:3"]);
  const { values, rejected } = await harness.run([...at(24), { key: "other", timestamp: 99 }]);
  assert.deepEqual([values, rejected.length], [["25-35:1"], 1]);
  assert.deepEqual(Object.keys(harness.state("visits")), ["other"]);
});

test("a sink that stops commits exactly the records that it has handled", async () => {
  const plugin = sdk.sink((record) => {
    sdk.send({ value: record.text() });
    record.json();
  });
  const harness = new Harness(plugin, { stopAfter: 2 });
  const { values, rejected } = await harness.run(["1", "bad", "2", "3"]);
  assert.deepEqual([values, rejected[0].index, harness.committed], [["1", "2"], 1, 3]);
});

test("a sink that returns an output stops", async () => {
  const harness = new Harness(sdk.sink(() => ({ value: "lost" }) as never));
  await assert.rejects(harness.run(["a"]), /write messages with send/);
  assert.equal(harness.committed, 0);
});
