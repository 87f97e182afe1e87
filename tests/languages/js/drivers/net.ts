// Sends each value as a line on a connection of its own, and waits for an answer. A URL is fetched instead.

import { connect } from "node:net";
import { sink } from "millstream-sdk";
import { config } from "./config.ts";

export default sink({ config }, async (record, { host, port }) => {
  await new Promise((resolve) => setTimeout(resolve, 5));
  if (record.text().startsWith("http")) return void (await fetch(record.text()));
  const socket = connect(port, host);
  socket.write(`${record.text()}\n`);
  for await (const _ of socket) return;
  throw new Error("there is no answer");
});
