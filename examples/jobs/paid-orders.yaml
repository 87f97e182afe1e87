# Orders, without duplicates, joined with their payments, enriched with their customers, and written to CSV files.
#
#   millstream run paid-orders.yaml --until-end && cat out/*.csv
pipeline: paid-orders

topics:
  customers: {config: {cleanup.policy: compact}}

plugins:
  files:
    file: builtin:files
    grants: {read: {shop: shop}}
  csv:
    file: builtin:file-sink
    config: {name: paid, columns: [order, at, customer, city, amount]}
    grants: {write: {out: out}}

sources:
  orders: {plugin: files, config: {pattern: "orders*.jsonl"}, to: orders}
  payments: {plugin: files, config: {pattern: "payments*.jsonl"}, to: payments}
  customers: {plugin: files, config: {pattern: customers.jsonl}, to: customer-lines}

stages:
  customer-table:
    from: customer-lines
    plugin: builtin:jq
    config: {program: 'emit({key: .id})'}
    to: customers
  unique-orders:                      # the shop sends an order again if it gets no answer
    from: orders
    time: at
    plugin: builtin:dedupe
    config: {by: id, within: 1h, grace: 1m}
    to: orders.unique
  unique-payments:
    from: payments
    time: at
    plugin: builtin:dedupe
    config: {by: id, within: 1h, grace: 1m}
    to: payments.unique
  join:
    from: [orders.unique, payments.unique]
    by: {orders.unique: id, payments.unique: order}
    plugin: builtin:join
    config: {topics: {order: orders.unique, payment: payments.unique}, within: 30m, grace: 2m}
    to: pairs
  enrich:
    from: pairs
    tables: {customers: customers}
    plugins:
      - plugin: builtin:enrich
        config: {table: customers, by: order.customer, as: customer}
      - plugin: builtin:jq
        config:
          program: '{order: .order.id, at: .payment.at, customer: .customer.name, city: .customer.city, amount: .payment.amount}'
    to: paid

sinks:
  save: {from: paid, plugin: csv}
