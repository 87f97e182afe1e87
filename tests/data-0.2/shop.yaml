pipeline: shop
topics:
  sales: {partitions: 2}
  orders: {partitions: 2}
  payments: {partitions: 2}
  shops: {partitions: 1, config: {cleanup.policy: compact}}
  minutes: {partitions: 1}
  sessions: {partitions: 1}
  items: {partitions: 1}
  totals: {partitions: 1}
  paid: {partitions: 1}
  located: {partitions: 1}
stages:
  minutes:
    from: sales
    plugin: builtin:aggregate
    config: {window: 1m, grace: 1m, values: {n: count, sum: {sum: amount}, most: {max: amount}}}
    to: minutes
  sessions:
    from: sales
    plugin: builtin:aggregate
    config: {window: {session: 30s}, grace: 1m, values: {n: count}}
    to: sessions
  items:
    from: sales
    by: item
    plugin: builtin:aggregate
    config: {by: [item], window: 1m, grace: 1m, values: {n: count, sum: {sum: amount}}}
    to: items
  totals:
    from: sales
    plugin: builtin:aggregate
    config: {values: {n: count, sum: {sum: amount}, mean: {average: amount}}}
    to: totals
  paid:
    from: [orders, payments]
    plugin: builtin:join
    config: {topics: {order: orders, payment: payments}, within: 1m, unmatched: order}
    to: paid
  located:
    from: sales
    tables: {shops: shops}
    plugin: builtin:enrich
    config: {table: shops, as: city}
    to: located
