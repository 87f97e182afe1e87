// @ts-nocheck: the driver's types are not installed.

import { sink } from "millstream-sdk";
import mysql from "mysql2/promise";
import { config } from "./config.ts";

function setup({ host, port, password, table, tls }) {
  return { pool: mysql.createPool({ host, port, user: "plugin", password, database: "test", ssl: tls && {} }), table };
}

export default sink({ config, setup }, async (record, { pool, table }) => {
  const [added] = await pool.execute(`INSERT INTO ${table} (k, v) VALUES (?, ?)`, [record.keyText(), record.text()]);
  const [[row]] = await pool.query(`SELECT v FROM ${table} WHERE id = ?`, [added.insertId]);
  if (row.v !== record.text()) throw new Error("the server has another value");
});
