// The configuration of all plugins in this folder. tests/connectors/drivers_js.py builds each of them.

export const config = {
  host: "string",
  port: "integer",
  password: "string",
  table: "string",
  tls: "boolean?",
} as const;
