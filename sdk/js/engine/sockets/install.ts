// Adds sockets, and the other parts of Node.js that drivers need. Only the engine of a plugin with sockets has this file.

import stream from "readable-stream";
import { StringDecoder } from "string_decoder/";
import asyncHooks from "unenv/node/async_hooks";
import diagnosticsChannel from "unenv/node/diagnostics_channel";
import { platform } from "../../src/platform.ts";
import { MODULES } from "../node.ts";
import { crypto } from "../web/crypto.ts";
import { sockets } from "./connection.ts";
import { dns, net, tls } from "./net.ts";
import { nodeFunctions, subtleFunctions } from "./pbkdf2.ts";
import { promisedTimers, timers } from "./timers.ts";

const ADVICE = "it has only the parts of Node.js that clients of databases need";

/** unenv can't trace, and drivers try it unless the channel says that nothing listens. */
const tracingChannel = (name: string) =>
  Object.assign(diagnosticsChannel.tracingChannel(name), { hasSubscribers: false });

const added = {
  net,
  tls,
  dns,
  "dns/promises": dns.promises,
  stream,
  "stream/promises": stream.promises,
  timers,
  "timers/promises": promisedTimers,
  async_hooks: asyncHooks,
  diagnostics_channel: { ...diagnosticsChannel, tracingChannel },
  perf_hooks: { performance },
};
for (const [name, members] of Object.entries(added)) MODULES[name] = [members, ADVICE];
Object.assign(MODULES.crypto[0], nodeFunctions);
Object.assign(crypto.subtle, subtleFunctions);
// The `string_decoder` of unenv takes its class from there.
Object.assign(globalThis, timers, { StringDecoder });
platform.sockets = sockets;
