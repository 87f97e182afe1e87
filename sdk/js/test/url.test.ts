// Compares the engine's URL with that of Node.js, and with core-js without the fast paths.

import assert from "node:assert/strict";
import { test } from "node:test";
import { runInNewContext } from "node:vm";
import { buildSync } from "esbuild";
import { FOR_ENGINE } from "../tool/bundle.js";
import { SDK } from "../tool/install.js";
import { seeded } from "./seeded.ts";

/** In a bare context, core-js finds no native class to use. */
function load(contents: string): typeof URL {
  const { outputFiles } = buildSync({ ...FOR_ENGINE, stdin: { contents, resolveDir: SDK }, globalName: "bundled" });
  return runInNewContext(`${outputFiles[0].text}; bundled.URL`);
}

const Fast = load('export { URL } from "./engine/web/url.ts";');
const Slow = load('export { default as URL } from "core-js-pure/stable/url/index.js";');
const FIELDS = "href origin protocol username password host hostname port pathname search hash".split(" ");

function outcome(Class: typeof URL, text: string, base?: string, change?: (url: URL) => unknown): string {
  try {
    const url = new Class(text, base);
    change?.(url);
    return JSON.stringify([FIELDS.map((field) => Reflect.get(url, field)), [...url.searchParams]]);
  } catch {
    return "error";
  }
}

const PARTS = [
  "http:// https:// https:// https:// HTTP:// ws:// http:/ https:///",
  "a a.example shop.example.com a-.b -a ab--c.de 1.a a.1 a.0x1 0x1 127.1 a. a..b A.de u:p@a xn--bcher-kva.de xn--a [::1]",
  "     :80 :443 :0080 :0 :8080 :65535 :65536 :",
  " / // /a /a/b/ /a.b /./a /a/.. /a/%2E%2e/b /.a /a/.%2e /%41 /% /a;b=c /ä /a\\b /~a/@b:c",
  "  ? ?a ?a=1&b=2 ?a==&&=b& ?a=b+c&d=%41%zz&e=f ?a[]=1 ??a=/ ?a='",
  "  # #a #a?b/c #a#b #%",
].map((choices) => choices.split(" "));

test("URLs are those of Node.js, also after a change", () => {
  const pick = seeded();
  const changes: ((url: URL) => unknown)[] = [
    () => {},
    (url) => url.searchParams.append("k", "v w"),
    (url) => Object.assign(url, { pathname: "http://b/c", port: "443" }),
    (url) => Object.assign(url, { search: "x=1&y", protocol: "https" }),
    (url) => Object.assign(url, { href: "http://b?c=d" }),
  ];
  for (let round = 0; round < 20_000; round++) {
    const given = [PARTS.map(pick).join(""), pick([undefined, "http://u@b:1/c/d?e#f", "bad"]), pick(changes)] as const;
    assert.equal(outcome(Fast, ...given), outcome(Slow, ...given), given.join(" "));
    // core-js does not check Punycode.
    if (!given[0].includes("xn--a")) assert.equal(outcome(Fast, ...given), outcome(URL, ...given), given.join(" "));
  }
});

test("no character in any place makes the fast paths differ", () => {
  const text = "https://ab.cd:81/e/f?g=h&i#j";
  for (let at = 0; at <= text.length; at++) {
    for (let code = 0; code < 256; code++) {
      const changed = text.slice(0, at) + String.fromCharCode(code) + text.slice(at);
      assert.equal(outcome(Fast, changed), outcome(Slow, changed), changed);
    }
  }
});
