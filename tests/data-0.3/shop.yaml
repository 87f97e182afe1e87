pipeline: shop
topics:
  sales: {partitions: 2}
  orders: {partitions: 2}
  payments: {partitions: 2}
  scans: {partitions: 2}
  minutes: {partitions: 1}
  sessions: {partitions: 1}
  items: {partitions: 1}
  paid: {partitions: 1}
  unique: {partitions: 1}
  parcels:
    partitions: 1
    schema: {format: avro, text: {type: record, name: Parcel, fields: [{name: id, type: long}, {name: city, type: string}]}}
stages:
  minutes:
    from: sales
    plugin: builtin:aggregate
    config:
      window: 1m
      grace: 1m
      values: {n: count, sum: {sum: amount}, kinds: {distinct: item}, first: {first: item}, top: {top: 1, of: item}}
    to: minutes
  sessions:
    from: sales
    plugin: builtin:aggregate
    config: {window: {session: 30s}, grace: 1m, values: {n: count}}
    to: sessions
  items:
    from: sales
    plugin: builtin:aggregate
    config: {by: [item], window: 1m, grace: 1m, values: {n: count, sum: {sum: amount}}}
    to: items
  paid:
    from: [orders, payments]
    plugin: builtin:join
    config: {topics: {order: orders, payment: payments}, within: 1m, grace: 1m, unmatched: order}
    to: paid
  unique:
    from: scans
    plugin: builtin:dedupe
    config: {by: id, within: 1h, grace: 1m}
    to: unique
