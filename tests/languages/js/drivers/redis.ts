// @ts-nocheck: the driver's types are not installed.

import { sink } from "millstream-sdk";
import { createClient } from "redis";
import { config } from "./config.ts";

async function setup({ host, port, password, table, tls }) {
  const client = createClient({ socket: { host, port, tls }, password }).on("error", console.warn);
  return { redis: await client.connect(), table };
}

export default sink({ config, setup }, async (record, { redis, table }) => {
  const key = `${table}:${record.keyText()}`;
  await redis.rPush(key, record.text());
  if ((await redis.lIndex(key, -1)) !== record.text()) throw new Error("the server has another value");
});
