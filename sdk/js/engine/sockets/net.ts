// The client side of node:net and node:tls, and `lookup` of node:dns.

import { Duplex } from "readable-stream";
import { Stop } from "../../src/errors.ts";
import { concat } from "../web/encoding.ts";
import { Connection, type Listener } from "./connection.ts";
import { Timeout } from "./timers.ts";

type Done = (error?: Error | null) => void;

interface Options extends Partial<Record<keyof typeof GRANT_OPTIONS, unknown>> {
  host?: string;
  port?: number | string;
  path?: string;
  timeout?: number;
  signal?: AbortSignal;
  /** The socket that TLS takes over. */
  socket?: Socket;
  servername?: string;
  checkServerIdentity?(name: string, certificate: object): unknown;
}

/** The host does TLS, so the grant has these settings. */
const GRANT_OPTIONS = { ca: "sslrootcert", cert: "sslcert", key: "sslkey", pfx: "sslcert" };

/** Reads `(options, listener?)`, `(port, host?, options?, listener?)` and `(path, listener?)`. */
function readArguments(args: unknown[]): [Options, (() => void) | undefined] {
  const [first, host] = args;
  const options: Options = { ...(args.find((each) => typeof each === "object") as Options | undefined) };
  if (typeof first === "string" && Number.isNaN(Number(first))) options.path = first;
  else if (typeof first !== "object") options.port = first as number;
  if (typeof host === "string") options.host = host;
  return [options, args.find((each) => typeof each === "function") as (() => void) | undefined];
}

class Socket extends Duplex {
  connecting = false;
  remoteAddress: string | undefined;
  remotePort: number | undefined;
  bytesRead = 0;
  bytesWritten = 0;
  timeout: number | undefined;
  #connection: Connection | undefined;
  #idle: Timeout | undefined;

  readonly #listener: Listener = {
    onReady: () => {
      this.connecting = false;
      this.#idle?.refresh();
      this.emit("connect");
      this.emit("ready");
      if (this instanceof TLSSocket) this.emit("secureConnect");
    },
    onData: (bytes) => {
      this.bytesRead += bytes.length;
      this.#idle?.refresh();
      if (!this.push(Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length))) this.#connection?.setPaused(true);
    },
    onClosed: (error) => {
      this.#connection = undefined;
      if (error) return void this.destroy(error);
      this.push(null);
      // This emits `end`, also if nothing reads from the socket.
      this.read(0);
    },
  };

  constructor({ signal }: Options = {}) {
    super({ allowHalfOpen: false, signal });
  }

  get pending(): boolean {
    return !this.#connection?.isOpen;
  }

  get readyState(): string {
    if (this.connecting) return "opening";
    if (this.readable) return this.writable ? "open" : "readOnly";
    return this.writable ? "writeOnly" : "closed";
  }

  connect(...args: unknown[]): this {
    const [{ host, port, path, timeout, socket }, listener] = readArguments(args);
    if (path) throw new Stop(`a plugin can't open the Unix socket ${path}: use a host and a port`);
    if (this.#connection || this.destroyed) throw new Error("this socket has been used: create a new one");
    if (socket) this.#takeOver(socket);
    else this.#open(host || "localhost", Number(port));
    this.connecting = true;
    if (this instanceof TLSSocket) (this.#connection as Connection | undefined)?.startTls();
    if (listener) this.once("connect", listener);
    return timeout ? this.setTimeout(timeout) : this;
  }

  #open(host: string, port: number): void {
    if (!Number.isInteger(port) || port < 1 || port > 65535)
      throw new Stop(`the port for ${host} is ${port}: use a whole number from 1 to 65535`);
    this.remoteAddress = String(host);
    this.remotePort = port;
    this.#connection = new Connection(this.remoteAddress, port, this.#listener);
  }

  #takeOver(plain: Socket): void {
    if (!(#connection in plain) || !plain.#connection) throw new Error("TLS needs an open socket of node:net");
    this.remoteAddress = plain.remoteAddress;
    this.remotePort = plain.remotePort;
    this.#connection = plain.#connection;
    this.#connection.listener = this.#listener;
    plain.#connection = undefined;
    plain.setTimeout(0);
    // Drivers go on watching and closing either of the two.
    plain.once("close", () => this.destroy());
    this.once("close", () => plain.destroy());
  }

  setTimeout(milliseconds: number, listener?: () => void): this {
    this.timeout = milliseconds;
    this.#idle?.close();
    this.#idle = milliseconds > 0 ? new Timeout(() => this.emit("timeout"), milliseconds, false) : undefined;
    if (listener) this[milliseconds > 0 ? "once" : "off"]("timeout", listener);
    return this;
  }

  // The host chooses the options of a connection, and an open one never keeps a plugin running.
  setNoDelay = () => this;
  setKeepAlive = () => this;
  ref = () => this;
  unref = () => this;

  override _read(): void {
    this.#connection?.setPaused(false);
  }

  override _writev(chunks: { chunk: Uint8Array }[], done: Done): void {
    const bytes = chunks.length === 1 ? chunks[0].chunk : concat(chunks.map(({ chunk }) => chunk));
    this.bytesWritten += bytes.length;
    this.#idle?.refresh();
    if (this.#connection) this.#connection.write(bytes, done);
    else done(Object.assign(new Error("the socket is not connected"), { code: "EPIPE" }));
  }

  override _final(done: Done): void {
    this.#connection?.end();
    done();
  }

  override _destroy(error: Error | null, done: Done): void {
    this.connecting = false;
    this.#idle?.close();
    this.#connection?.abandon();
    this.#connection = undefined;
    done(error);
  }

  override emit(event: string | symbol, ...args: unknown[]): boolean {
    return event === "close" ? super.emit(event, Boolean(this.errored)) : super.emit(event, ...args);
  }
}

class TLSSocket extends Socket {
  readonly encrypted = true;
  /** The handshake fails unless the certificate meets the demands of the grant. */
  readonly authorized = true;
  getPeerCertificate = () => ({});
  isSessionReused = () => false;
}

/** To ignore these options would trust other servers than the author has meant. */
function checkTlsOptions(options: Options = {}): object {
  for (const [name, inGrant] of Object.entries(GRANT_OPTIONS)) {
    if (!Reflect.get(options, name)) continue;
    throw new Stop(`a plugin can't set the TLS option "${name}": grant "tls://HOST:PORT?${inGrant}=SECRET" instead`);
  }
  return {};
}

/** Only the host sees the certificate. Drivers pass functions that accept any, so not every function can be refused. */
function checkIdentity({ checkServerIdentity, servername, host, socket }: Options): void {
  const refuse = () => {
    throw new Stop(`a plugin can't use "checkServerIdentity": grant "tls://HOST:PORT?sslrootcert=SECRET" instead`);
  };
  const name = servername || host || socket?.remoteAddress || "localhost";
  if (checkServerIdentity?.(name, new Proxy({}, { get: refuse }))) refuse();
}

const connect = (...args: unknown[]) => new Socket(readArguments(args)[0]).connect(...args);
const isIPv4 = (text: string) => /^((25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)(\.(?!$)|$)){4}$/.test(text);
const isIPv6 = (text: string) => /^[\da-f:.]+$/i.test(text) && URL.canParse(`http://[${text}]`);

export const net = {
  Socket,
  connect,
  createConnection: connect,
  isIPv4,
  isIPv6,
  isIP: (text: string) => (isIPv4(text) ? 4 : isIPv6(text) ? 6 : 0),
};

export const tls = {
  TLSSocket,
  createSecureContext: checkTlsOptions,
  /** The host has checked the name. */
  checkServerIdentity: () => undefined,
  connect(...args: unknown[]) {
    const [options] = readArguments(args);
    checkTlsOptions(options);
    checkIdentity(options);
    return new TLSSocket(options).connect(...args);
  },
};

/** Only the host resolves names, and grants are for names. So a name stands for its own address. */
async function lookup(address: string, options?: { all?: boolean }) {
  const found = { address, family: net.isIP(address) || 4 };
  return options?.all ? [found] : found;
}

export const dns = {
  promises: { lookup },
  lookup(address: string, ...args: unknown[]): void {
    const done = args.pop() as (error: null, ...found: unknown[]) => void;
    lookup(address, args[0] as object).then((found) =>
      Array.isArray(found) ? done(null, found) : done(null, found.address, found.family),
    );
  },
};
