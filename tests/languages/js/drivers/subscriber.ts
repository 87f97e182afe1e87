// @ts-nocheck: the driver's types are not installed.

import Redis from "ioredis";
import { flush, send, source } from "millstream-sdk";
import { config } from "./config.ts";

export default source({ config }, async (_, { host, port, password, table }) => {
  const redis = new Redis({ host, port, password });
  redis.on("message", (key, value) => {
    send({ key, value });
    flush();
  });
  await redis.subscribe(table);
  await new Promise((resolve) => redis.on("end", resolve));
});
