// Tests the engine's script with bundled plugins.

import assert from "node:assert/strict";
import { isUtf8 } from "node:buffer";
import { test } from "node:test";
import { inspect } from "../engine/web/console.ts";
import { TextDecoder as EngineDecoder } from "../engine/web/encoding.ts";
import { Retry, Stop } from "../src/errors.ts";
import { native } from "../src/node-native.ts";
import { InputRecord } from "../src/record.ts";
import { worldOf } from "../tool/world.js";
import { bundled, run } from "./engine-host.ts";

const ECHO = "export default transform(async (record) => ({ value: await get(record.text()) }));";

test("at most 1,024 records wait at a time, and outputs keep their order", async () => {
  const inputs = Array.from({ length: 1500 }, (_, index) => String(index));
  const { values, openMax, requests } = await run(ECHO, inputs);
  assert.deepEqual([values, openMax, requests[7].offset], [inputs, 1024, 7]);
});

test("the errors of calls reject, retry and stop", async () => {
  assert.deepEqual((await run(ECHO, ["invalid", "a"])).values, ["a"]);
  await assert.rejects(run(ECHO, ["a", "unavailable"]), Retry);
  await assert.rejects(run(ECHO, ["a", "not-granted"]), Stop);
  const hiding = 'export default transform(() => get("unavailable").catch(() => { throw new Error("mine"); }));';
  await assert.rejects(run(hiding, ["a"]), { payload: { tag: "retry" }, message: /mine: unavailable/ });
});

test("state gives the results of one record after the other", async () => {
  // Each letter is a step: call, read, write, sleep, wait for a shared call, or throw.
  const source = (concurrency: number) => `const log = state("log"); let shared;
    export default transform({ concurrency: ${concurrency} }, async (record) => {
      let seen = 0;
      for (const step of record.text()) {
        if (step === "c") await get(seen);
        if (step === "r") try { seen = log.get("k") ?? 0; } catch {}
        if (step === "w") log.put("k", (seen * 31 + record.offset) % 99991);
        if (step === "s") await new Promise((resolve) => setTimeout(resolve));
        if (step === "p") await (shared ??= get("shared").finally(() => { shared = undefined; }));
        if (step === "t") throw new Error("bad");
      }
      return { json: seen };
    });`;
  let seed = 1;
  const step = () => {
    seed = (seed * 48271) % 2147483647;
    return "ccccrrrwwwsppt"[seed % 14];
  };
  const inputs = Array.from({ length: 600 }, () => step() + step() + step() + step());
  const sequential = await run(source(1), inputs);
  const concurrent = await run(source(1024), inputs);
  assert.deepEqual(concurrent.values, sequential.values);
  assert.deepEqual(concurrent.harness.state("log"), sequential.harness.state("log"));
  const { openMax, requests } = await run(source(1024), Array(50).fill("crw"));
  assert.deepEqual([openMax, requests.length], [50, 50]);
});

test("a forgotten await rejects the record", async () => {
  const bodies = {
    '(record) => { get("a"); return record; }': /fetch has not ended/,
    'async (record) => { await get("a"); get("b"); return record; }': /fetch has not ended/,
    '(record) => { Promise.reject(new Error("bad")); return record; }': /await missing.*bad/,
    "() => new Promise(() => {})": /nothing will settle/,
  };
  for (const [body, reason] of Object.entries(bodies)) {
    const { values, rejected } = await run(`export default transform(${body});`, ["a", "b"]);
    assert.deepEqual(values, []);
    assert.match(rejected[1].reason, reason);
  }
});

test("a consumer can't commit before its calls have ended", async () => {
  const source = 'export default consumer(({ poll, commit }) => { for (;;) { poll(); get("a"); commit(); } });';
  await assert.rejects(run(source, ["a"]), /await missing/);
});

test("CommonJS gets the pure modules of Node.js", async () => {
  const source = `for (const name of [require("assert"), require("querystring"), require("string_decoder"), require("url")]);
    const json = [new (require("events"))().emit("a"), require("util").format("%s", 1), require("node:path").join("a", "b")];
    export default transform(() => ({ json }));`;
  assert.deepEqual((await run(source, [""])).values, ['[false,"1","a/b"]']);
});

test("a redirect to another origin drops secret headers", async () => {
  const source =
    'export default transform(async () => ({ value: await get("moved", { headers: { "X-Key": "s" } }) }));';
  const { values, requests } = await run(source, [""]);
  assert.deepEqual([values, requests.map(({ headers }) => headers.length)], [["target"], [1, 0]]);
});

test("a stopping sink acknowledges no record whose call was cut off", async () => {
  const source =
    'export default sink(async (record) => send({ value: await get(record.text()).catch(() => "none") }));';
  const { values, harness } = await run(source, ["a", "stopping", "b", "c"]);
  assert.deepEqual([values, harness.committed], [["c", "b"], 2]);
});

test("a sink runs different keys at the same time, and each key in order", async () => {
  const source = `export default sink(async (record) => {
    if (record.offset % 7 === 0) await new Promise((resolve) => setTimeout(resolve, 2));
    send({ key: record.key, value: await get(record.text()) });
  });`;
  const inputs = Array.from({ length: 60 }, (_, index) => ({ key: `k${index % 20}`, value: String(index) }));
  const { outputs, openMax } = await run(source, inputs);
  const found = outputs.map((output) => ({ key: output.keyText(), value: output.text() }));
  const byKey = (a: { key: string }, b: { key: string }) => a.key.localeCompare(b.key);
  assert.deepEqual(found.toSorted(byKey), inputs.toSorted(byKey));
  assert.ok(openMax >= 17, `${openMax} calls were open`);
});

test("a failed call repeats only its record, and its error has the response", async () => {
  const source = `export default sink(async (record) => {
    if (record.offset < 2) return send({ value: await get(record.text()) });
    const { response } = await get(record.text()).catch((error) => error);
    throw new Retry(response.status + " " + (await response.text()), { after: response.headers.get("retry-after") + "s" });
  });`;
  const { values, retried } = await run(source, ["unavailable", "a", "unavailable"]);
  const [own, uncaught] = retried;
  assert.deepEqual([values, own.index, own.after, uncaught.index, uncaught.after], [["a"], 2, 7000, 0, null]);
  assert.match(own.reason, /503 busy/);
});

test("a sink rejects a record that nothing can wake", async () => {
  const source = "export default sink((record) => (record.offset === 0 ? new Promise(() => {}) : undefined));";
  const { rejected, harness } = await run(source, ["a", "b"]);
  assert.match(rejected[0].reason, /nothing will settle/);
  assert.deepEqual([rejected.length, harness.committed], [1, 2]);
});

test("a record that starts again gets its bytes unchanged", async () => {
  const source = `const seen = state("seen");
    export default transform(async ({ offset, value }) => {
      value[0]++;
      await (offset === 0 ? get("a") : seen.get("k"));
      return { value };
    });`;
  assert.deepEqual((await run(source, ["a", "a"])).values, ["b", "b"]);
});

test("a hidden use of fetch stops the plugin, and says what to write", async () => {
  const source =
    'export default transform((record) => self[record.text()]("http://service.test/a").then(() => record, () => null));';
  await assert.rejects(run(source, ["fetch"]), /add the line `globalThis.fetch;`/);
  assert.deepEqual((await run(`globalThis.fetch; ${source}`, ["fetch"])).values, ["fetch"]);
});

test("only windows with a zone need Intl", async () => {
  const locales = async (zone: string) =>
    worldOf((await bundled(`windows("w", { size: "1mo", ${zone} }); ${ECHO}`)).script).locales;
  assert.deepEqual([await locales(""), await locales('zone: timeZone("UTC")')], [[], ["en", "en-US"]]);
});

test("the console shows a record", async () => {
  const [output] = (await run(ECHO, ["a"])).outputs;
  assert.match(inspect(InputRecord.renew(output)), /offset: 0, .*key: null, value: "a"/);
});

test("a plugin imports only the interfaces that it uses", async () => {
  const needs = async (source: string) =>
    worldOf((await bundled(source)).script)
      .imports.join()
      .match(/state\/\w+|secrets|producer|consumer|queue@|positions|calls@/g);
  assert.deepEqual(await needs(ECHO), ["calls@"]);
  assert.deepEqual(await needs(`state("s"); ${ECHO}`), ["calls@", "state/stores"]);
  assert.deepEqual(await needs("export default sink(() => {});"), ["queue@"]);
  await assert.rejects(needs("export default transform(send);"), /can't use send/);
  await assert.rejects(needs('require("./addon.node");'), /has native code/);
});

test("text.wat and TextDecoder agree with Node.js on all kinds of bytes", () => {
  const isValid = (bytes: Uint8Array) => native.decode(bytes) !== null;
  const edges = [0x41, 0x80, 0x8f, 0x90, 0x9f, 0xa0, 0xbf, 0xc2];
  const tails = [[], [0x41], [0x80], [0x80, 0x41], [0xbf, 0xbf]];
  for (let lead = 0x7f; lead < 256; lead++) {
    for (const bytes of edges.flatMap((edge) =>
      tails.map((tail) => Uint8Array.of(...Array(lead % 20).fill(65), lead, edge, ...tail)),
    )) {
      assert.equal(isValid(bytes), isUtf8(bytes));
      const decoder = new EngineDecoder();
      const text = decoder.decode(bytes.slice(0, -1), { stream: true }) + decoder.decode(bytes.slice(-1));
      assert.equal(text, new TextDecoder().decode(bytes));
    }
  }
  for (const size of [0, 65_520, 65_536, 1 << 20]) assert.ok(isValid(new Uint8Array(size)));
});
