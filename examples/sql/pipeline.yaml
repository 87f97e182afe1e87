# Keeps the table `revenue` equal to a query over the tables `orders` and `customers`.
variables:
  PORT: 5432
  DATABASE: shop
  DATABASE_USER: ada
pipeline: shop

# The columns and the primary keys come from the database.
topics:
  orders: {partitions: 3}
  customers: {partitions: 3}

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
      tables: [public.orders, public.customers]
      topic: "{table}"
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
      table: public.revenue
      mode: upsert
    grants: {tcp: ["127.0.0.1:${PORT}"], secrets: [shop-password]}

sources:
  capture: {plugin: changes, to: [orders, customers]}

stages:
  revenue:
    sql: |
      SELECT c.country, count(*) AS orders, sum(o.total) AS revenue
      FROM orders o JOIN customers c ON c.id = o.customer
      WHERE o.status <> 'cancelled' GROUP BY c.country
    to: revenue

sinks:
  store: {from: revenue, plugin: table}
