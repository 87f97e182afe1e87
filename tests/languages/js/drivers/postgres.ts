// @ts-nocheck: the driver's types are not installed.

import { Retry, sink } from "millstream-sdk";
import postgres from "postgres";
import { config } from "./config.ts";

function setup({ host, port, password, table, tls }) {
  return { sql: postgres({ host, port, user: "plugin", password, database: "postgres", ssl: tls }), table };
}

export default sink({ config, setup }, async (record, { sql, table }) => {
  try {
    const [row] =
      await sql`INSERT INTO ${sql(table)} (k, v) VALUES (${record.keyText()}, ${record.text()}) RETURNING v`;
    if (row.v !== record.text()) throw new Error("the server has another value");
  } catch (cause) {
    throw cause.code?.startsWith("57P") ? new Retry("the server starts or stops", { cause }) : cause;
  }
});
