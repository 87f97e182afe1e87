# The orders of a made-up shop. Some have no amount, and become dead letters.
pipeline: DEMO

topics:
  DEMO.orders: {partitions: 3, config: {retention.ms: 1h, segment.ms: 10m}}
  DEMO.customers: {partitions: 1, config: {cleanup.policy: compact}}
  DEMO.checked: {partitions: 3, config: {retention.ms: 1h, segment.ms: 10m}}
  DEMO.rejected: {partitions: 1, config: {retention.ms: 1h, segment.ms: 10m}}
  DEMO.revenue: {partitions: 1, config: {retention.ms: 1h, segment.ms: 10m}}
  DEMO.large: {partitions: 1, config: {retention.ms: 1h, segment.ms: 10m}}

sources:
  orders:
    plugin: builtin:generate
    config:
      rate: 12
      key: shop
      value:
        id: $sequence
        at: $time
        shop: {$choice: [Lisbon, Oslo, Osaka, Quito]}
        customer: {$text: [c, {$integer: [1, 5]}]}
        amount: {$choice: [{$number: [2, 120]}, {$number: [400, 990]}, null], weights: [84, 13, 3]}
        card: {$text: ["4111-", {$integer: [1000, 9999]}]}
    to: DEMO.orders
  customers:
    plugin: builtin:generate
    config:
      rate: 1
      key: id
      value: {id: {$text: [c, {$integer: [1, 5]}]}, tier: {$choice: [new, regular, gold]}}
    to: DEMO.customers

stages:
  check:
    from: DEMO.orders
    tables: {customers: DEMO.customers}
    plugins:
      - plugin: builtin:enrich
        config: {table: customers, by: customer, as: customer}
      - plugin: builtin:jq
        config:
          program: 'if .amount == null then error("the order has no amount") else del(.card) end'
    to: DEMO.checked
    on_error: {dead_letter: DEMO.rejected}
  revenue:
    from: DEMO.checked
    plugin: builtin:aggregate
    config:
      window: 10s
      grace: 2s
      values: {orders: count, revenue: {sum: amount}}
    to: DEMO.revenue
  large:
    from: DEMO.checked
    plugin: builtin:jq
    config:
      program: 'select(.amount >= 400) | if .amount >= 900 then debug else . end'
    to: DEMO.large

views:
  DEMO.orders.masked:
    from: DEMO.orders
    plugin: builtin:mask
    config: {hide: [card]}
