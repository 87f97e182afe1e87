// The Request and Response of fetch.

import { ReadableStream } from "web-streams-polyfill";
import { kindOf } from "../../src/errors.ts";
import { parseJson, stringifyJson } from "../../src/json.ts";
import { platform } from "../../src/platform.ts";
import { AbortSignal } from "./abort.ts";
import { concat, decodeLossy, viewOf } from "./encoding.ts";
import { Headers, type HeadersInit } from "./headers.ts";

type Content = Uint8Array | ReadableStream<Uint8Array> | null;

export class Body {
  bodyUsed = false;
  #content: Content = null;
  /** Most code never looks at the headers of a response, so they are converted late. */
  #headers: HeadersInit | undefined;

  constructor(body: unknown, headers: HeadersInit | undefined) {
    this.#headers = !headers || Array.isArray(headers) ? headers : new Headers(headers);
    if (body === null || body === undefined) return;
    if (ArrayBuffer.isView(body) || body instanceof ArrayBuffer) {
      this.#content = viewOf(body).slice();
    } else if (body instanceof ReadableStream) {
      this.#content = body;
    } else if (typeof body === "string" || body instanceof URLSearchParams) {
      this.#content = platform.encode(String(body));
      const type = typeof body === "string" ? "text/plain" : "application/x-www-form-urlencoded";
      if (!this.headers.has("content-type")) this.headers.append("content-type", `${type};charset=UTF-8`);
    } else {
      throw new TypeError(`the body is ${kindOf(body)}: use a string, bytes, URLSearchParams or a stream`);
    }
  }

  /** Returns the content for another reader. */
  static share(body: Body): Content {
    if (body.bodyUsed) throw new TypeError("the body was read already");
    if (!(body.#content instanceof ReadableStream)) return body.#content;
    const [own, other] = body.#content.tee();
    body.#content = own;
    return other;
  }

  get headers(): Headers {
    if (!(this.#headers instanceof Headers)) this.#headers = new Headers(this.#headers);
    return this.#headers as Headers;
  }

  get body(): ReadableStream<Uint8Array> | null {
    if (this.#content instanceof Uint8Array) this.#content = ReadableStream.from([this.#content]);
    return this.#content;
  }

  bytes(): Promise<Uint8Array> {
    return this.#read((bytes) => bytes);
  }

  arrayBuffer(): Promise<ArrayBufferLike> {
    return this.#read((bytes) => bytes.buffer);
  }

  text(): Promise<string> {
    return this.#read(textOf);
  }

  json(): Promise<unknown> {
    return this.#read((bytes) => parseJson(textOf(bytes)));
  }

  /** Converts at once if it can, so that an error has the caller's line. */
  #read<T>(convert: (bytes: Uint8Array) => T): Promise<T> {
    try {
      if (this.bodyUsed) throw new TypeError("the body was read already");
      const content = this.#content;
      this.bodyUsed = content !== null;
      if (content instanceof ReadableStream) return readAll(content).then(convert);
      return Promise.resolve(convert(content ?? new Uint8Array()));
    } catch (error) {
      return Promise.reject(error);
    }
  }
}

function textOf(bytes: Uint8Array): string {
  const text = decodeLossy(bytes);
  return text[0] === "\ufeff" ? text.slice(1) : text;
}

export async function readAll(stream: ReadableStream<Uint8Array>): Promise<Uint8Array> {
  const chunks = [];
  for await (const chunk of stream) chunks.push(viewOf(chunk));
  return concat(chunks);
}

export interface RequestInit {
  method?: string;
  headers?: HeadersInit;
  body?: unknown;
  redirect?: string;
  signal?: AbortSignal | null;
}

/** URLs that need no encoding and have no dot segments. `URL` takes longer than the rest of a call. */
const PLAIN_URL = /^https?:\/\/[a-z\d.:-]+(?:\/(?!\.|%2[eE])[\w.~%!$&()*+,;=:@?-]*)+$/;

export class Request extends Body {
  readonly url: string;
  readonly method: string;
  readonly redirect: string;
  #signal: AbortSignal | null | undefined;

  constructor(input: unknown, init?: RequestInit | null) {
    const other = input instanceof Request ? input : undefined;
    super(init?.body ?? (other && Body.share(other)), init?.headers ?? other?.headers);
    const url = other?.url ?? String(input);
    this.url = PLAIN_URL.test(url) ? url : new URL(url).href.split("#")[0];
    this.method = (init?.method ?? other?.method ?? "GET").toUpperCase();
    this.redirect = init?.redirect ?? other?.redirect ?? "follow";
    this.#signal = init?.signal ?? other?.signal;
    if (init?.body != null && (this.method === "GET" || this.method === "HEAD")) {
      throw new TypeError(`a ${this.method} request can't have a body: set its method`);
    }
  }

  /** Returns the signal, if anything can abort it. */
  static signalOf(request: Request): AbortSignal | null | undefined {
    return request.#signal;
  }

  get signal(): AbortSignal {
    this.#signal ??= new AbortSignal();
    return this.#signal;
  }

  clone(): Request {
    return new Request(this);
  }

  get [Symbol.toStringTag](): string {
    return "Request";
  }
}

interface ResponseInit {
  status?: number;
  statusText?: string;
  headers?: HeadersInit;
}

export class Response extends Body {
  readonly status: number;
  readonly statusText: string;
  url = "";
  redirected = false;

  constructor(body?: unknown, init?: ResponseInit) {
    super(body, init?.headers);
    this.status = init?.status ?? 200;
    this.statusText = init?.statusText ?? "";
  }

  static json(value: unknown, init?: ResponseInit): Response {
    const response = new Response(platform.encode(stringifyJson(value)), init);
    if (!response.headers.has("content-type")) response.headers.append("content-type", "application/json");
    return response;
  }

  get ok(): boolean {
    return this.status >= 200 && this.status < 300;
  }

  clone(): Response {
    return Object.assign(new Response(Body.share(this), this), { url: this.url, redirected: this.redirected });
  }

  get [Symbol.toStringTag](): string {
    return "Response";
  }
}
