// @ts-nocheck: makes mistakes on purpose. The key of a record names the thing to try.

import { execSync } from "node:child_process";
import { createHash, createHmac } from "node:crypto";
import { readFileSync } from "node:fs";
import { describe, state, transform } from "millstream-sdk";

const seen = state("seen");
const firstRandom = Math.random();

const attempts = {
  crash(record) {
    seen.put("crash", 1);
    return { value: record.json().customer.name };
  },
  async lateCrash() {
    await new Promise((resolve) => setTimeout(resolve, 1));
    throw new RangeError("too late");
  },
  index: () => [{ value: "first" }, { index: 0, value: "masked" }],
  text: () => "masked",
  noReturn() {},
  noAwait: () => ({ json: { name: Promise.resolve("Ada") } }),
  assign: (record) => Object.assign(record, { value: "masked" }),
  json: (record) => ({ json: { ...record.json(), seen: true } }),
  read: (record) => (structuredClone(record.json()).cards.concat(record.json().cards).length === 2 ? record : null),
  mask: (record) => record.json().cards.fill("***") && record,
  maskBytes: (record) => record.value.fill(42) && { key: "other" },
  // It differs between instances, which a case can't compare.
  random: () => ({ value: `${firstRandom} ${crypto.randomUUID()}` }),
  clock: () => ({
    json: performance.now() >= 0 && Math.abs(performance.timeOrigin + performance.now() - Date.now()) < 1000,
  }),
  url: (record) => ({ value: new URL("../b?q=ä", record.text()).href }),
  zone: (record) => ({
    value: new Date(1782900000000).toLocaleString("en-US", { timeZone: record.text(), hour12: false }),
  }),
  number: (record) => ({ value: (1234.5).toLocaleString(record.text(), { style: "currency", currency: "USD" }) }),
  decode: () => ({ value: new TextDecoder().decode(Uint8Array.of(0xc3, 0xa4, 0xff)) }),
  clone: () => ({ json: structuredClone(new Map([[1, new Date(0)]])).get(1) }),
  digest: async () => ({ value: Buffer.from(await crypto.subtle.digest("SHA-1", new Uint8Array())).toString("hex") }),
  hash: () => ({ value: createHash("md5").update("").digest("hex") }),
  hmac: (record) => ({ value: createHmac("md5", "Jefe").update(record.text()).digest("hex") }),
  file: (record) => ({ value: readFileSync(record.text(), "utf8") }),
  process: () => ({ value: execSync("true") }),
};

export default describe(
  transform((record) => attempts[record.keyText()](record)),
  () => ({ keys: "kept" }),
);
