# Copies the table `customers` to `customers_copy` and to Parquet files, without the email addresses.
variables:
  PORT: 5432
  DATABASE: shop
  DATABASE_USER: ada
  STORE: http://127.0.0.1:9000
  ACCESS_KEY: ada
  ROLL: 10s
pipeline: customers

topics:
  customers.changes: {partitions: 3}
  customers.masked: {partitions: 3}
  customers.flat: {partitions: 3}

plugins:
  changes:
    file: builtin:postgres-changes
    config:
      connection:
        host: 127.0.0.1
        port: ${PORT}
        database: ${DATABASE}
        user: ${DATABASE_USER}
        password: {secret: shop-password}
      tables: [public.customers]
    grants: {tcp: ["127.0.0.1:${PORT}"], secrets: [shop-password]}
  table:
    file: builtin:postgres
    config:
      connection:
        host: 127.0.0.1
        port: ${PORT}
        database: ${DATABASE}
        user: ${DATABASE_USER}
        password: {secret: shop-password}
      table: public.customers_copy
    grants: {tcp: ["127.0.0.1:${PORT}"], secrets: [shop-password]}
  parquet:
    file: builtin:s3
    config:
      endpoint: ${STORE}
      bucket: lake
      access_key: ${ACCESS_KEY}
      secret_key: {secret: lake-key}
      prefix: customers
      folder: "day={date}"
      roll_ms: ${ROLL}
      columns:
        {id: int64, email: string, balance: "decimal(12,2)", changed: timestamp, op: string, lsn: int64, step: int64}
    grants: {http: ["${STORE}"], secrets: [lake-key]}

sources:
  capture: {plugin: changes, to: customers.changes}

stages:
  mask:
    from: customers.changes
    plugin: builtin:mask
    config: {hide: [after.email]}
    to: customers.masked
  # Files can't be updated, so they get a row for each change.
  flatten:
    from: customers.masked
    plugin: builtin:jq
    config:
      program: "(.after // .before) + {op, lsn: .source.lsn, step: .source.index}"
      tombstones: drop
    to: customers.flat

sinks:
  copy: {from: customers.masked, plugin: table}
  archive: {from: customers.flat, plugin: parquet}
