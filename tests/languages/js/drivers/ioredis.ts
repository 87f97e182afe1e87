// @ts-nocheck: the driver's types are not installed.

import Redis from "ioredis";
import { sink } from "millstream-sdk";
import { config } from "./config.ts";

function setup({ host, port, password, table, tls }) {
  return new Redis({ host, port, password, keyPrefix: `${table}:`, tls: tls && {} });
}

export default sink({ config, setup }, async (record, redis) => {
  await redis.rpush(record.keyText(), record.text());
  if ((await redis.lindex(record.keyText(), -1)) !== record.text()) throw new Error("the server has another value");
});
