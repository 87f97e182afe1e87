// Tests node:net and node:tls in the engine, with a server in memory.

import assert from "node:assert/strict";
import { pbkdf2Sync } from "node:crypto";
import { test } from "node:test";
import { Retry } from "../src/errors.ts";
import { worldOf } from "../tool/world.js";
import { bundled, pause, run } from "./engine-host.ts";

const BUFFER_BYTES = 200_000;

function hostError(tag: string): Error {
  return Object.assign(new Error(), { payload: { tag, val: `the host says ${tag}` } });
}

/** Returns what it gets: a number after so many milliseconds. A host's name may be an error, and `bye` closes. */
class Echo {
  open = 0;
  openMax = 0;
  reads = 0;
  readonly log: string[] = [];

  connect(host: string) {
    if (host !== "echo") throw hostError(host);
    this.openMax = Math.max(this.openMax, ++this.open);
    let unread = Buffer.alloc(0);
    let readyAt = 0;
    return {
      read: (maxBytes: number, timeoutMs: number) => {
        this.reads++;
        pause(Math.min(timeoutMs, unread.length > 0 ? readyAt - performance.now() : Infinity));
        if (performance.now() < readyAt) return new Uint8Array();
        if (unread.toString() === "bye") throw hostError("closed");
        const bytes = Uint8Array.from(unread.subarray(0, maxBytes));
        unread = unread.subarray(maxBytes);
        return bytes;
      },
      write: (bytes: Uint8Array) => {
        unread = Buffer.concat([unread, bytes]);
        if (unread.length > BUFFER_BYTES) throw hostError("timed-out");
        this.log.push(Buffer.from(bytes.subarray(0, 9)).toString());
        readyAt = performance.now() + (Number(unread.toString()) || 0);
      },
      startTls: () => void this.log.push("TLS"),
      [Symbol.dispose]: () => void this.open--,
    };
  }
}

const PRELUDE = `import net from "node:net"; import tls from "node:tls"; import { once } from "node:events";
  const ask = (socket, text) => new Promise((resolve, reject) => {
    socket.once("data", (bytes) => resolve(String(bytes))).write(text);
    socket.on("error", () => {}).once("close", () => reject(new Error("the driver has lost its connection")));
  });`;

async function withEcho(source: string, inputs: string[] = []) {
  const server = new Echo();
  return { server, ...(await run(PRELUDE + source, inputs, {}, server)) };
}

const ASK_EACH = `export default sink(async (record) => {
  const [host, text] = record.text().split(" ");
  if (host === "fetch") return send({ value: await get(text) });
  if (host === "sleep") return send({ value: await new Promise((resolve) => setTimeout(resolve, 50, text)) });
  const socket = net.connect(7, host);
  send({ value: await ask(socket, text).finally(() => socket.destroy()) });
});`;

test("a socket that waits delays no other socket, call or timer", async () => {
  const { values } = await withEcho(ASK_EACH, ["echo 900", "sleep timer", "fetch call", "echo 1"]);
  assert.deepEqual([values.slice(0, 3).sort(), values[3]], [["1", "call", "timer"], "900"]);
});

test("the 17th connection waits for a free one", async () => {
  const { values, server } = await withEcho(ASK_EACH, Array(50).fill("echo 20"));
  assert.deepEqual([values.length, server.openMax, server.open], [50, 16, 0]);
});

test("a failed connection repeats the record, even if the driver hides the error", async () => {
  for (const input of ["unavailable a", "tls a", "echo bye"]) {
    const { retried, rejected } = await withEcho(ASK_EACH, [input]);
    assert.deepEqual(rejected, []);
    assert.match(retried[0].reason, /the host says/);
  }
  await assert.rejects(withEcho('export default source(() => ask(net.connect(7, "unavailable"), "a"));'), Retry);
});

test("an error rejects the record again when a server has answered", async () => {
  const source = `export default sink({ concurrency: 1 }, async (record) => {
    JSON.parse(await ask(net.connect(7, record.text()), "{"));
  });`;
  const { retried, rejected } = await withEcho(source, ["unavailable", "echo"]);
  assert.deepEqual([retried.map(({ index }) => index), rejected.map(({ index }) => index)], [[0], [1]]);
});

test("a missing grant stops the plugin, even if the driver handles the error", async () => {
  const source = 'export default sink(() => ask(net.connect(7, "not-granted"), "a").catch(() => {}));';
  await assert.rejects(withEcho(source, ["a"]), { payload: { tag: "stop" }, message: /not-granted/ });
});

test("an idle connection keeps no record open, and is seldom read", async () => {
  const source = `export default sink({ setup: () => net.connect(7, "echo") }, async (record, socket) => {
    await ask(socket, "a");
    await new Promise((resolve) => setTimeout(resolve, 1000));
  });`;
  const { harness, server } = await withEcho(source, ["a"]);
  assert.deepEqual([harness.committed, server.open], [1, 1]);
  assert.ok(server.reads < 30, `${server.reads} reads`);
});

test("setup may wait for a connection, and its other errors still refuse the plugin", async () => {
  const source = (first: string) => `async function setup() {
      const socket = net.connect(7, "echo");
      ${first};
      return ask(socket, "hello");
    }
    export default sink({ setup }, (_, value) => send({ value }));`;
  assert.deepEqual((await withEcho(source(""), ["a"])).values, ["hello"]);
  await assert.rejects(withEcho(source('throw new Error("bad")'), ["a"]), /bad/);
});

test("TLS begins at once or later, and before the bytes that were written to it", async () => {
  const source = `export default source(async () => {
    await ask(tls.connect({ host: "echo", port: 7 }), "first");
    const plain = net.connect({ host: "echo", port: 7 });
    await ask(plain, "plain");
    const secure = tls.connect({ socket: plain });
    await Promise.all([once(secure, "secureConnect"), ask(secure, "second")]);
    plain.destroy();
    await once(secure, "close");
  });`;
  const { server } = await withEcho(source);
  assert.deepEqual([server.log, server.open], [["TLS", "first", "plain", "TLS", "second"], 1]);
  const pinned = 'export default source(() => void tls.connect({ host: "echo", port: 7, ca: "mine" }));';
  await assert.rejects(withEcho(pinned), /sslrootcert=SECRET/);
});

test("a large write takes turns with reads, and end closes the connection after the answer", async () => {
  const source = `export default source(async () => {
    let bytes = 0;
    for await (const chunk of net.connect(7, "echo").end("x".repeat(3e6))) bytes += chunk.length;
    send({ json: bytes });
  });`;
  const { values, server } = await withEcho(source);
  assert.deepEqual([values, server.open], [["3000000"], 0]);
});

test("a driver's timeout repeats the record", async () => {
  const source = `export default sink(() => {
    const socket = net.connect(7, "echo").setTimeout(1200, () => socket.destroy());
    return ask(socket, "60000");
  });`;
  assert.match((await withEcho(source, ["a"])).retried[0].reason, /echo:7 has not answered in time/);
});

test("a driver's timeout repeats the record, although its pool has connected again", async () => {
  const source = `export default sink(() => {
    const socket = net.connect(7, "echo").setTimeout(1200, () => {
      socket.destroy();
      net.connect(7, "echo");
    });
    return ask(socket, "60000");
  });`;
  const { retried, rejected } = await withEcho(source, ["a"]);
  assert.deepEqual([retried.length, rejected], [1, []]);
});

test("an error after an earlier outage ends the run, so that a new instance can reject a bad record", async () => {
  const source = `export default sink({ concurrency: 1 }, async (record) => {
    if (record.text() === "bad") throw new Error("bad");
    await once(net.connect(7, "echo").resume().on("connect", function () { this.write("bye"); }), "close");
  });`;
  await assert.rejects(withEcho(source, ["good", "bad"]), { payload: { tag: "retry" }, message: /bad.*says closed/ });
  assert.equal((await withEcho(source, ["bad"])).rejected.length, 1);
});

const WITHIN = `const within = (ms, answer) =>
  Promise.race([answer, new Promise((_, reject) => setTimeout(reject, ms, new Error("too late")))]);`;

test("a driver's timeout repeats the record, although the socket stays open", async () => {
  const source = `${WITHIN} export default sink({ concurrency: 1, setup: () => net.connect(7, "echo") }, async (record, socket) => {
    if (record.text() !== "bad") return within(200, ask(socket, record.text()));
    await new Promise((resolve) => setTimeout(resolve, 5));
    throw new Error("bad");
  });`;
  const { retried, rejected } = await withEcho(source, ["60000", "bad"]);
  assert.match(retried[0].reason, /too late: echo:7 has not answered in time/);
  assert.deepEqual([retried.length, rejected.map(({ index }) => index)], [1, [1]]);
  const polling = `${WITHIN} export default source(() => within(200, ask(net.connect(7, "echo"), "60000")));`;
  await assert.rejects(withEcho(polling), Retry);
});

test("a driver's short timeout that closes the socket repeats the record", async () => {
  const source = `${WITHIN} export default sink(() => {
    const socket = net.connect(7, "echo");
    return within(200, ask(socket, "60000")).finally(() => socket.destroy());
  });`;
  assert.equal((await withEcho(source, ["a"])).retried.length, 1);
});

test("an error that the server answers slowly rejects the record, while another one waits", async () => {
  const source = 'export default sink(async (r) => void JSON.parse(await ask(net.connect(7, "echo"), r.text())));';
  assert.equal((await withEcho(source, ["01200", "1600"])).rejected.length, 1);
});

test("a checkServerIdentity that needs the certificate, or fails, stops the plugin", async () => {
  const checking = (check: string) =>
    withEcho(`export default source(async () => {
      await ask(tls.connect({ host: "echo", port: 7, checkServerIdentity: ${check} }), "a");
    });`);
  for (const check of ["() => undefined", "tls.checkServerIdentity"]) await checking(check);
  for (const check of ['() => new Error("no")', "(_, certificate) => void certificate.fingerprint256"])
    await assert.rejects(checking(check), { payload: { tag: "stop" }, message: /checkServerIdentity.*sslrootcert/ });
});

test("PBKDF2 agrees with Node.js", async () => {
  const source = `import { pbkdf2Sync } from "node:crypto";
    export default sink(async (record) => {
      const key = await crypto.subtle.importKey("raw", record.value, "PBKDF2", false, ["deriveBits"]);
      const options = { name: "PBKDF2", hash: "SHA-256", salt: Buffer.from("salt"), iterations: 9 };
      const bits = await crypto.subtle.deriveBits(options, key, 256);
      send({ value: Buffer.from(bits).toString("hex") + pbkdf2Sync(record.text(), "salt", 9, 32, "sha256").toString("hex") });
    }); net.connect;`;
  const expected = ["a", "b"].map((password) =>
    pbkdf2Sync(password, "salt", 9, 32, "sha256").toString("hex").repeat(2),
  );
  assert.deepEqual((await withEcho(source, ["a", "b"])).values, expected);
});

test("only a source or sink that may connect imports TCP", async (context) => {
  const warn = context.mock.method(console, "warn", () => {});
  const importsTcp = async (source: string) =>
    worldOf((await bundled(source)).script)
      .imports.join()
      .includes("tcp");
  assert.equal(await importsTcp('export default sink(() => require("tls").connect(1));'), true);
  assert.equal(await importsTcp('export default sink(() => require("net").isIP);'), false);
  const transform = 'export default transform(() => require("net").connect(1));';
  assert.equal(await importsTcp(transform), false);
  assert.equal(warn.mock.callCount(), 1);
  assert.match(warn.mock.calls[0].arguments[0], /need a tcp grant.*"sockets": false/);
  assert.match((await run(transform, ["a"])).rejected[0].reason, /only sources and sinks have sockets/);
});
