// The text with which a new pipeline begins. It runs as it is.

export const TEMPLATE = `pipeline: orders

# This source makes records up.
sources:
  shop:
    plugin: builtin:generate
    config:
      count: 1000
      rate: 5
      key: shop
      value:
        id: $sequence
        shop: {$choice: [north, south]}
        amount: {$number: [1, 200]}
    to: orders.new

# Stages pass records through plugins.
stages:
  large:
    from: orders.new
    plugin: builtin:jq
    config:
      program: 'select(.amount >= 100) | {id, shop, amount}'
    to: orders.large

# Declare the topics that no part reads.
topics:
  orders.large: {partitions: 1}
`;

/** Records to try its stage on, before its source has written any. */
export const SAMPLES = `{"id": 1, "shop": "north", "amount": 142.5}
{"id": 2, "shop": "south", "amount": 18}
`;
