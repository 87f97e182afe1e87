// @ts-nocheck: the driver's types are not installed.

import { Retry, sink } from "millstream-sdk";
import pg from "pg";
import { config } from "./config.ts";

function setup({ host, port, password, table, tls }) {
  const pool = new pg.Pool({ host, port, user: "plugin", password, database: "postgres", ssl: tls });
  return { pool: pool.on("error", console.warn), table };
}

export default sink({ config, setup }, async (record, { pool, table }) => {
  try {
    const insert = `INSERT INTO ${table} (k, v) VALUES ($1, $2) RETURNING v`;
    const { rows } = await pool.query(insert, [record.keyText(), record.text()]);
    if (rows[0].v !== record.text()) throw new Error("the server has another value");
  } catch (cause) {
    throw cause.code?.startsWith("57P") ? new Retry("the server starts or stops", { cause }) : cause;
  }
});
