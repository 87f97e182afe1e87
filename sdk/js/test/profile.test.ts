// Runs profile builds in a bare context of V8, with a clock that only `work`, the host and its own readings advance.

import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { createContext, runInContext } from "node:vm";
import { bundle } from "../tool/bundle.js";
import { withProfiler } from "../tool/profile.js";

const directory = mkdtempSync(join(tmpdir(), "millstream-js-"));
after(() => rmSync(directory, { recursive: true }));
const READING_MS = 1 / 64;

const asInQuickJs = (_: Error, sites: NodeJS.CallSite[]) =>
  sites.map((site) => `    at ${site.getFunctionName()} (${site.getFileName()}:${site.getLineNumber()})`).join("\n");

/** Calls the source's function `main`. Returns its result, and the milliseconds of each stack. */
async function profile(source: string) {
  const entry = join(directory, "plugin.js");
  writeFileSync(entry, `${source}\nexport default { exports: { role: { transform: main } } };`);
  const { script, lines } = await withProfiler(await bundle(entry));
  const places = JSON.parse(lines);
  const stacks: Record<string, number> = {};
  let time = 0;
  const work = (milliseconds: number) => (time += milliseconds);
  const log = (_: string, line: string) => {
    assert.ok(Buffer.byteLength(line) <= 4000);
    const [, microseconds, frames] = /^millstream-profile (\d+) (.+)$/.exec(line) ?? assert.fail(line);
    const stack = frames.replace(/\([^(]*\/plugin\.js/g, "(plugin.js");
    stacks[stack] = (stacks[stack] ?? 0) + Number(microseconds) / 1000;
    work(7);
  };
  const __millstream = {
    host: { "millstream:plugin/log@0.2.0": { log }, "millstream:plugin/timers@0.2.0": { sleep: work } },
    encode: (text: string) => Buffer.from(text),
    locate: (frame: string) => places[Number(/script:(\d+)/.exec(frame)?.[1]) - 1]?.[0][1] || undefined,
  };
  const module = { exports: {} as { default: { exports: { role: { transform(): unknown } } } } };
  const globals = { module, work, __millstream, structuredClone: work, performance: { now: () => work(READING_MS) } };
  const context = createContext(globals);
  runInContext(`Error.prepareStackTrace = ${asInQuickJs}`, context);
  runInContext(script, context, { filename: "script" });
  work(1000);
  const result = await module.exports.default.exports.role.transform();
  return { result, stacks };
}

test("time goes to the function that spends it, however many calls the others make", async () => {
  const { stacks } = await profile(`const hot = () => work(30);
    class Tiny { static call() {} }
    function cold() { for (let n = 0; n < 1000; n++) Tiny.call(); work(2); }
    function main() { work(5); hot(); cold(); structuredClone(4); return work(1); }`);
  assert.deepEqual(stacks, {
    "main (plugin.js:4)": 6,
    "main (plugin.js:4);hot (plugin.js:1)": 30,
    "main (plugin.js:4);cold (plugin.js:3)": 2,
    "main (plugin.js:4);structuredClone": 4,
  });
});

test("methods, generators and functions that the bundler renames have their names", async () => {
  const { stacks } = await profile(`class Order { get total() { return work(1); } }
    function* steps() { work(2); yield; work(3); yield 1; }
    function main() { const steps = { run() { work(4); } }; steps.run(); new Order().total; all(); }
    const all = () => { for (const _ of steps()) work(8); };`);
  const byLeaf = Object.fromEntries(Object.entries(stacks).map(([stack, time]) => [stack.split(";").at(-1), time]));
  assert.deepEqual(byLeaf, {
    "Order.total (plugin.js:1)": 1,
    "steps (plugin.js:2)": 5,
    "run (plugin.js:3)": 4,
    "all (plugin.js:4)": 16,
  });
});

test("a short function soon counts as its caller, unless some of its calls are long", async () => {
  const { stacks } = await profile(`const short = () => work(1 / 64);
    const mixed = (n) => work(n % 100 ? 0 : 10);
    function main() { for (let n = 0; n < 6400; n++) short(); for (let n = 0; n < 1000; n++) mixed(n); }`);
  for (const [leaf, time] of Object.entries({ "": 95, ";short (plugin.js:1)": 5, ";mixed (plugin.js:2)": 100 })) {
    assert.ok(Math.abs(stacks[`main (plugin.js:3)${leaf}`] - time) < 1, JSON.stringify(stacks));
  }
});

test("waits for the host don't count", async () => {
  const { stacks } = await profile(
    'function main() { work(1); __millstream.host["millstream:plugin/timers@0.2.0"].sleep(500); work(1); }',
  );
  assert.deepEqual(stacks, { "main (plugin.js:1)": 2 });
});

test("a deep stack keeps its inner end", async () => {
  const name = "ä".repeat(70);
  const { stacks } = await profile(`const ${name} = (n) => (n ? ${name}(n - 1) : work(1));
    function main() { ${name}(100); }`);
  assert.match(Object.keys(stacks).join(), /^\(deeper stack\);.*\(plugin.js:1\)$/);
});

test("the code means what it meant", async () => {
  const { result } = await profile(`const object = () => ({ a: 1 }), pair = (a) => (b) => (a++, [a, b]);
    function strict() { "use strict"; return typeof this; }
    function hoisted(read = () => 1) { var inner; return inner() + read(); function inner() { return 2; } }
    function* echo() { if (!(yield)) return; return (yield* [1], yield\`a\nb\`); }
    async function main() {
      const steps = echo();
      const values = [steps.next(), steps.next(1), steps.next(), steps.next(3)].map(({ value }) => value);
      class Day extends Date {}
      const dates = [new Day(0) instanceof Day, new Date(0).constructor === Date];
      return JSON.stringify([object(), pair(1)(2), strict(), hoisted(), await values, dates]);
    }`);
  assert.equal(result, '[{"a":1},[2,2],"undefined",3,[null,1,"a\\nb",3],[true,true]]');
});
