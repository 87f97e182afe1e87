// fetch, as an adapter onto the host's calls.

import { platform } from "../../src/platform.ts";
import { type CallRequest, type CallResponse, imports } from "../imports.ts";
import { startCall, type Task } from "../loop.ts";
import { Body, Request, type RequestInit, Response, readAll } from "./messages.ts";

const REDIRECTS = [301, 302, 303, 307, 308];
const REDIRECTS_MAX = 20;
/** Any other header may hold a secret, so a redirect to another origin drops it. */
const PUBLIC_HEADERS = ["accept", "accept-language", "content-type", "user-agent"];

export function fetch(input: unknown, init?: RequestInit): Promise<Response> {
  // It is made here, where the stack has the caller's line. A full stack would take a fifth of a call's CPU time.
  const { stackTraceLimit } = Error;
  Error.stackTraceLimit = 2;
  const failure = new TypeError("fetch failed");
  Error.stackTraceLimit = stackTraceLimit;
  return new Promise((resolve, reject) => {
    const request = new Request(input, init);
    const signal = Request.signalOf(request);

    function send(call: CallRequest, redirects: number): void {
      signal?.throwIfAborted();
      const sender: Task | undefined = platform.attempt;
      if (sender && call.method !== "GET" && call.method !== "HEAD") sender.hasWritten = true;
      const abandon = startCall(call, (outcome) => {
        signal?.removeEventListener("abort", onAbort);
        try {
          if (outcome.tag === "ok") return receive(call, outcome.val, redirects);
          Object.assign(failure, {
            message: `fetch failed: ${outcome.val.val ?? "the plugin is stopping"}`,
            payload: outcome.val,
          });
          const failed = imports()["millstream:queue/queue@0.8.0"]?.failedResponse();
          if (failed) Object.assign(failure, { response: new Response(failed.body, failed) });
          // A record that catches this error must not be committed with its fallback.
          const task: Task | undefined = platform.attempt;
          if (task && outcome.val.tag === "stopping") task.fault ??= { error: failure };
          if (task && outcome.val.tag === "unavailable") task.outage = failure;
          reject(failure);
        } catch (error) {
          reject(error);
        }
      });
      const onAbort = () => {
        abandon();
        reject(signal?.reason);
      };
      signal?.addEventListener("abort", onAbort);
    }

    function receive(call: CallRequest, answer: CallResponse, redirects: number): void {
      const response = new Response(answer.body, answer);
      response.url = call.url;
      response.redirected = redirects > 0;
      const location = REDIRECTS.includes(answer.status) && response.headers.get("location");
      if (!location || request.redirect === "manual") resolve(response);
      else if (request.redirect === "follow" && redirects < REDIRECTS_MAX)
        send(redirected(call, answer.status, location), redirects + 1);
      else reject(Object.assign(failure, { message: "fetch failed: too many redirects" }));
    }

    const begin = (body: Uint8Array | null) =>
      send({ method: request.method, url: request.url, headers: [...request.headers], body }, 0);
    const content = Body.share(request);
    if (content === null || content instanceof Uint8Array) begin(content);
    else readAll(content).then(begin).catch(reject);
  });
}

function redirected(call: CallRequest, status: number, location: string): CallRequest {
  const target = new URL(location, call.url);
  const url = target.href.split("#")[0];
  const isSameOrigin = target.origin === new URL(call.url).origin;
  const headers = call.headers.filter(([name]) => isSameOrigin || PUBLIC_HEADERS.includes(name));
  const becomesGet = status === 303 ? call.method !== "HEAD" : status < 303 && call.method === "POST";
  if (!becomesGet) return { ...call, url, headers };
  return { method: "GET", url, headers: headers.filter(([name]) => !name.startsWith("content-")), body: null };
}
