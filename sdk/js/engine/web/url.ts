// URL and URLSearchParams of core-js, with fast paths for texts that need no change. Its parsers take one character at
// a time, which is slow in QuickJS.

import internalState from "core-js-pure/internals/internal-state.js";
import URL from "core-js-pure/stable/url/index.js";
import URLSearchParams from "core-js-pure/stable/url-search-params/index.js";

export { URL, URLSearchParams };

/** The fields in which core-js keeps a URL. */
interface UrlState {
  scheme: string;
  username: string;
  password: string;
  host: string;
  port: number | null;
  path: string[];
  query: string | null;
  fragment: string | null;
  cannotBeABaseURL: boolean;
  parse(input: unknown, stateOverride?: unknown, base?: unknown): string | undefined;
}

interface QueryState {
  entries: { key: string; value: string }[];
  parseQuery(query: string | null): void;
}

/** The last label of the host begins with a letter, so the host is no IPv4 address. */
const PLAIN_URL =
  /^(https?):\/\/((?:[a-z\d-]+\.)*[a-z][a-z\d-]*)(?::(\d{1,5}))?(?:\/([\w!$%&'()*+,./:;=@~-]*))?(?:\?([\w!$%&()*+,./:;=?@[\]~-]*))?(?:#([\w!$%&'()*+,./:;=?@~-]*))?$/;
/** A segment that begins with a dot can be `.` or `..`. */
const DOT_SEGMENT = /(?:^|\/)(?:\.|%2e)/i;
const PORT_MAX = 65_535;

const urlMethods: UrlState = Object.getPrototypeOf(internalState.get(new URL("http://a")));
const queryMethods: QueryState = Object.getPrototypeOf(internalState.get(new URLSearchParams()));
const { parse } = urlMethods;
const { parseQuery } = queryMethods;

urlMethods.parse = function (input, stateOverride, base) {
  // With an override, a setter parses one part.
  const parts = !stateOverride && typeof input === "string" && PLAIN_URL.exec(input);
  if (!parts) return parse.call(this, input, stateOverride, base);
  const path = parts[4] ?? "";
  const defaultPort = parts[1] === "http" ? 80 : 443;
  const port = Number(parts[3] ?? defaultPort);
  const mayHaveDots = (path.includes(".") || path.includes("%")) && DOT_SEGMENT.test(path);
  if (port > PORT_MAX || mayHaveDots || parts[2].includes("xn--")) return parse.call(this, input, stateOverride, base);
  this.scheme = parts[1];
  this.username = "";
  this.password = "";
  this.host = parts[2];
  this.port = port === defaultPort ? null : port;
  this.path = path.split("/");
  this.query = parts[5] ?? null;
  this.fragment = parts[6] ?? null;
  this.cannotBeABaseURL = false;
  return undefined;
};

queryMethods.parseQuery = function (query) {
  for (const pair of query ? query.split("&") : []) {
    const equals = pair.indexOf("=");
    if (equals < 0 || pair.includes("%") || pair.includes("+")) parseQuery.call(this, pair);
    else this.entries.push({ key: pair.slice(0, equals), value: pair.slice(equals + 1) });
  }
};
