// Tests the SDK through its harness.

import assert from "node:assert/strict";
import { test } from "node:test";
import * as sdk from "../src/index.ts";
import { Reader, Writer } from "../src/packed.ts";
import { platform } from "../src/platform.ts";
import { spanOf, windowsAt } from "../src/spans.ts";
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

test("test runners can compare and print outputs", async () => {
  const run = async (value: string) => (await new Harness(sdk.transform((record) => record)).run([value])).outputs;
  assert.deepEqual(await run("a"), await run("a"));
  assert.notDeepEqual(await run("a"), await run("b"));
  assert.match(JSON.stringify(await run("a")), /"value":"a"/);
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
    [({ value }) => ({ json: { value } }), /can't hold an instance of Uint8Array/],
    [(record) => Object.assign(record, { card: "" }) && { topic: "t" }, /record.card can't be set/],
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

test("all kinds of results mix in one batch", async () => {
  const texts = [
    "",
    "\x01",
    "\x02",
    "a\0b",
    "Größe 😀",
    ...[63, 64, 8191, 8192, 70_000].map((size) => "x".repeat(size)),
  ];
  const kinds: [(record: sdk.InputRecord) => sdk.Result, (text: string) => string[]][] = [
    [() => null, () => []],
    [(record) => record, (text) => [text]],
    [(record) => ({ value: record.text() }), (text) => [text]],
    [(record) => ({ json: [record.text()] }), (text) => [JSON.stringify([text])]],
    [(record) => [record, { value: "2" }], (text) => [text, "2"]],
    [(record) => [record, {}], () => []],
    [() => ({ value: "\ud800" }), () => ["\ufffd"]],
  ];
  const kindAt = (index: number) => kinds[(index ** 3 % 1009) % kinds.length];
  for (const length of [0, 200, 300]) {
    const inputs = Array.from({ length }, (_, index) => ({
      key: index % 3 ? String(index) : null,
      value: texts[index % texts.length],
      headers: index % 7 ? {} : { h: String(index) },
      timestamp: index * 1e10,
    }));
    const { outputs } = await new Harness(sdk.transform((record) => kindAt(record.offset)[0](record))).run(inputs);
    assert.deepEqual(
      outputs.map((each) => [each.timestamp, each.key && each.keyText(), each.header("h"), each.text()]),
      inputs.flatMap(({ timestamp, key, headers, value }, index) =>
        kindAt(index)[1](value).map((text) => [timestamp, key, headers.h, text]),
      ),
    );
  }
});

test("a long integer is found whatever length is before it", async () => {
  const inputs = Array.from({ length: 30 }, (_, zeros) => `9007199254740993${"0".repeat(zeros)}`);
  assert.deepEqual(
    (await new Harness(sdk.transform((record) => ({ json: record.json() }))).run(inputs)).values,
    inputs,
  );
});

test("a change that would be lost rejects the record, with and without proxies", async () => {
  type Order = { card?: string; items: { n: number }[] };
  const mask = (order: object) => Object.assign(order, { card: "***" });
  type Case = (record: sdk.InputRecord, order: Order) => unknown;
  const lost: Case[] = [
    (record, order) => mask(order) && record,
    (_, order) => mask(order) && { key: "k" },
    (_, order) => delete order.card && { topic: "t" },
    (record, order) => mask(order) && [record, { value: "masked", topic: "audit" }],
    (record, order) => mask(order) && { json: record.json() },
    (record, order) => Array.from(order.items)[0].n++ && record,
    (record, order) => Object.getOwnPropertyDescriptor(order, "items")?.value.pop() && record,
    (record, order) => Object.freeze(order).items.reverse() && record,
    (record) => record.value?.fill(42) && record,
    (record) => record.value?.fill(42) && { key: "k" },
    (record) => record.key?.fill(42) && { value: "v" },
    (record) => record.headers[0][1]?.fill(42) && record,
  ];
  const fine: Case[] = [
    (record, order) => order.items.includes(order.items[1]) && record.value && record.key && record.headers && record,
    (record, order) => order.items.reverse().reverse() && record,
    (record, order) => order.items.reverse() && { value: record.value },
    (record, order) => [record, { json: mask(order) }],
    (record, order) => [record, ...order.items.map((item) => ({ json: mask(item) }))],
    (record, order) => [record, { json: { ...mask(order), more: 1 } }],
    (record, order) => [{ topic: "raw" }, { value: sdk.stringifyJson({ order: mask(order) }) }, record],
    (record) => [{ key: "k" }, { value: record.value?.fill(42) }],
  ];
  const value = '{"card": "4111", "items": [{"n": 1.0}, {"n": 9007199254740993}]}';
  for (const allowsProxies of [true, false]) {
    platform.allowsProxies = allowsProxies;
    for (const each of [...lost, ...fine]) {
      const plugin = sdk.transform((record) =>
        record.offset ? (each(record, record.json()) as null) : record.json() && record,
      );
      const { values, rejected } = await new Harness(plugin).run(["{}", { key: "k", value, headers: { h: "1" } }]);
      assert.equal(values[1], fine.includes(each) ? value : undefined, String(each));
      if (lost.includes(each)) assert.match(rejected[0].reason, /changed, but the original.*: return/);
    }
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

test("a renamed field stops the stage, and a removed or an added one does not", async () => {
  const old = sdk.state("counts");
  const harness = new Harness(sdk.transform(() => ({ json: old.update("k", () => ({ count: 3, last: 1 })) })));
  await harness.run([""]);
  async function read<T>(options: Parameters<typeof sdk.state<T>>[1]) {
    const counts = sdk.state<T>("counts", options);
    harness.upgrade(sdk.transform(() => ({ json: counts.get("k") })));
    assert.deepEqual((await harness.run([""])).values, ['{"count":3,"last":1}']);
  }
  const renamed = { fields: { seen: true, last: true } } as const;
  await assert.rejects(read(renamed), /the field "count", which the type lacks, and lacks the type's field "seen"/);
  await read<{ count: number; note?: string }>({ fields: { count: true, note: "optional" } });
  await read({ fields: { count: true, last: true, added: true } });
  await read<object>({ ...renamed, format: 1, older: { 0: (value) => value } });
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

function combining(open: () => sdk.Windows<number>) {
  const plugin = sdk.transform(
    {
      setup: open,
      onTimer: (timer, counts) => counts.closed(timer).map(({ end, value }) => ({ value: `${end}:${value}` })),
    },
    (record, counts) => {
      const totals = record.partial();
      counts.update(record.key, record.timestamp, (count = 0) => count + (totals?.count ?? 1), totals);
      return null;
    },
  );
  return new Harness(sdk.describe(plugin, () => ({ fields: [], keeps_time: true, combines: { slice_ms: 10 } })));
}

function partial(earliest: number, timestamp: number) {
  const totals: sdk.PartialTotals = { count: 5, earliest, numbers: {} };
  return { key: "k", timestamp, headers: { "millstream.partial": JSON.stringify(totals) } };
}

test("a partial counts as its records, also if it is late", async () => {
  const harness = combining(() => sdk.windows("combined", { size: 20, every: 10, late: "count" }));
  await harness.run(at(25));
  assert.deepEqual((await harness.run([partial(1, 2), partial(11, 12), partial(21, 22)])).rejected, []);
  assert.equal(harness.metrics.late_records, 10);
  assert.deepEqual((await harness.run(at(100))).values, ["30:11", "40:6"]);
});

test("a partial of two windows or of sessions is rejected", async () => {
  for (const open of [
    () => sdk.windows<number>("split", { size: 10 }),
    () => sdk.sessions<number>("split-sessions", { gap: 10, join: (a, b) => a + b }),
  ]) {
    const harness = combining(open);
    await harness.run(at(10));
    assert.match((await harness.run([partial(9, 10)])).rejected[0].reason, /different windows/);
    assert.deepEqual((await harness.run(at(100))).values, ["20:1"]);
  }
});

test("after a change of size and grace, each record counts once", async () => {
  const harness = new Harness(counting(() => sdk.windows("changed", { size: 10 })));
  await harness.run(at(1, 12));
  harness.upgrade(counting(() => sdk.windows("changed", { size: 25, grace: 8 })));
  const { values, rejected } = await harness.run(at(2, 13, 22, 26));
  assert.deepEqual([values, rejected.length], [[], 1]);
  assert.deepEqual((await harness.run(at(14, 60))).values, ["10-20:3", "20-25:1", "25-50:1"]);
});

test("windows follow the calendar of their zone", () => {
  // The zone, size, every, a time, and the start and hours of its windows.
  const cases = [
    "Europe/Berlin 1d 1d 2026-03-29T12:00 2026-03-28T23:00+23",
    "Europe/Berlin 1d 1d 2026-10-25T12:00 2026-10-24T22:00+25",
    "Europe/Berlin 1h 1h 2026-10-25T01:30 2026-10-25T01:00+1",
    "Europe/Berlin 2h 2h 2026-10-25T01:30 2026-10-25T00:00+3",
    "America/Sao_Paulo 1d 1d 2018-11-04T12:00 2018-11-04T03:00+23",
    "Australia/Lord_Howe 1h 1h 2026-04-04T15:10 2026-04-04T14:00+1.5",
    "Pacific/Apia 1d 1d 2011-12-30T10:00 2011-12-30T10:00+24",
    "-03:30 1w 1w 2026-01-01T00:00 2025-12-29T03:30+168",
    "Asia/Tokyo 3mo 3mo 1970-01-01T00:00 1969-12-31T15:00+2160",
    "UTC 2mo 1mo 2024-02-29T23:59 2024-02-01T00:00+1440 2024-01-01T00:00+1440",
  ];
  for (const [zone, size, every, time, ...expected] of cases.map((line) => line.split(" "))) {
    const found = windowsAt(
      spanOf(size as sdk.Period, every as sdk.Period, sdk.timeZone(zone)),
      Date.parse(`${time}Z`),
    );
    assert.deepEqual(
      found.map(({ start, end }) => `${new Date(start).toISOString().slice(0, 16)}+${(end - start) / 36e5}`),
      expected,
    );
  }
  assert.throws(() => sdk.timeZone("Mars/Base"), /not a time zone/);
  assert.throws(() => spanOf("1mo", "1d", undefined), /months differ/);
  assert.throws(() => spanOf("1d", "1d", "Asia/Tokyo" as never), /like timeZone/);
});

test("after a change of the zone, each record counts once", async () => {
  const days = (zone: string) => counting(() => sdk.windows("days", { size: "1d", zone: sdk.timeZone(zone) }));
  const harness = new Harness(days("Asia/Tokyo"));
  await harness.run(at(0));
  harness.upgrade(days("UTC"));
  const { values } = await harness.run(at(1, 6e7, 9e7, 2e8));
  assert.deepEqual(values, ["-32400000-54000000:2", "54000000-86400000:1", "86400000-172800000:1"]);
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

test("a Retry delays only the later records of its key, and counts the attempts", async () => {
  const plugin = sdk.sink((record) => {
    sdk.send({ value: `${record.text()}#${record.attempt}` });
    if (record.text() === "a1" && record.attempt < 3) throw new sdk.Retry("busy", { after: `${record.attempt}m` });
  });
  await assert.rejects(new Harness(plugin).run(["a1"]), sdk.Retry);
  const harness = new Harness(plugin, { queue: true });
  const first = await harness.run(["a1", "b1", "a2", "b2"].map((value) => ({ key: value[0], value })));
  assert.deepEqual([first.values, first.retried[0].index, first.retried[0].after], [["b1#1", "b2#1"], 0, 60_000]);
  assert.match(first.retried[0].reason, /sdk.test.ts:\d+: busy/);
  assert.equal((await harness.run()).retried[0].after, 120_000);
  assert.deepEqual([(await harness.run()).values, harness.committed], [["a1#3", "a2#1"], 4]);
});

test("the delay of a Retry may be computed, missing, or wrapped in another error", async () => {
  const plugin = sdk.sink((record) => {
    throw new Error("wrapped", { cause: new sdk.Retry("later", record.json()) });
  });
  const { retried } = await new Harness(plugin, { queue: true }).run(['{"after": 1.5}', '{"after": -7}', "{}"]);
  assert.deepEqual(
    retried.map(({ after }) => after),
    [2, 0, null],
  );
  await assert.rejects(new Harness(plugin).run(['{"after": "soon"}']), /after is "soon": write a time/);
});

test("a delay that a response has spoiled does not stop the sink", async () => {
  const plugin = sdk.sink((record) => {
    throw new sdk.Retry("later", { after: Number(record.text()) * 1000 });
  });
  const { retried } = await new Harness(plugin, { queue: true }).run(["Wed, 21 Oct 2026 07:28:00 GMT", "1e99"]);
  assert.deepEqual(
    retried.map(({ after }) => after),
    [null, Number.MAX_SAFE_INTEGER],
  );
});
