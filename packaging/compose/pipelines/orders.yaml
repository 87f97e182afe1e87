# Makes up five orders a second, and keeps the large ones. Change this file, and the node applies it again.
pipeline: orders

topics:
  orders: {partitions: 3, config: {retention.ms: 1d}}
  orders.rejected: {partitions: 1}
  large-orders: {partitions: 1, config: {retention.ms: 1d}}

sources:
  shop:
    plugin: builtin:generate
    config:
      rate: 5
      key: shop
      value: {id: $sequence, at: $time, shop: {$choice: [north, south, west]}, amount: {$integer: [1, 100]}}
    to: orders

stages:
  large:
    from: orders
    plugin: builtin:filter
    config: {field: amount, gt: 50}
    to: large-orders
    on_error: {dead_letter: orders.rejected}
