# Orders, without duplicates, joined with their payments, enriched with their customers, and written to CSV files.
#
#   millstream run paid-orders.yaml --until-end && cat out/*.csv
pipeline: paid-orders

topics:
  shop.customers: {config: {cleanup.policy: compact}}

plugins:
  files:
    file: builtin:files
    grants: {read: {shop: shop}}
  csv:
    file: builtin:file-sink
    config: {name: paid, columns: [order, at, customer, city, amount]}
    grants: {write: {out: out}}

sources:
  orders: {plugin: files, config: {pattern: "orders*.jsonl"}, to: shop.orders}
  payments: {plugin: files, config: {pattern: "payments*.jsonl"}, to: shop.payments}
  customers: {plugin: files, config: {pattern: customers.jsonl}, to: shop.customer-lines}

stages:
  customer-table:
    from: shop.customer-lines
    plugin: builtin:jq
    config: {program: 'emit({key: .id})'}
    to: shop.customers
  unique-orders:                      # the shop sends an order again if it gets no answer
    from: shop.orders
    time: at
    plugin: builtin:dedupe
    config: {by: id, within: 1h, grace: 1m}
    to: shop.orders.unique
  unique-payments:
    from: shop.payments
    time: at
    plugin: builtin:dedupe
    config: {by: id, within: 1h, grace: 1m}
    to: shop.payments.unique
  join:
    from: [shop.orders.unique, shop.payments.unique]
    by: {shop.orders.unique: id, shop.payments.unique: order}
    plugin: builtin:join
    config: {topics: {order: shop.orders.unique, payment: shop.payments.unique}, within: 30m, grace: 2m}
    to: shop.pairs
  enrich:
    from: shop.pairs
    tables: {customers: shop.customers}
    plugins:
      - plugin: builtin:enrich
        config: {table: customers, by: order.customer, as: customer}
      - plugin: builtin:jq
        config:
          program: '{order: .order.id, at: .payment.at, customer: .customer.name, city: .customer.city, amount: .payment.amount}'
    to: shop.paid

sinks:
  save: {from: shop.paid, plugin: csv}
