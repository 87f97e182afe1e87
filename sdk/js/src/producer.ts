// Sends messages from sources and sinks.

import { Stop } from "./errors.ts";
import { BODY, flagsOf, type Output, writeOutput } from "./output.ts";
import { Writer } from "./packed.ts";
import { platform } from "./platform.ts";

/** Queues a message for the pipeline's `to:`. It is written with the next commit or position at the latest. */
export function send(message: Output): void {
  const flags = flagsOf(message) | BODY;
  const writer = new Writer();
  writer.byte(flags);
  writeOutput(writer, flags, message);
  const { attempt } = platform;
  if (!attempt) {
    platform.host["millstream:plugin/producer@0.2.0"].sendPacked(writer.finish());
    return;
  }
  if (attempt.hasEnded) throw new Stop("send was called after its record had ended: is an await missing?");
  attempt.sent ??= [];
  attempt.sent.push(writer.finish());
}

/** Writes the queued messages of a source or a consumer, and returns when they are stored. */
export function flush(): void {
  platform.host["millstream:plugin/producer@0.2.0"].flush();
}
