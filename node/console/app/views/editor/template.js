// The text with which a new pipeline begins. It runs as it is.

export const TEMPLATE = `pipeline: orders

# Sources write records to topics. This one makes them up.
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

# A stage reads topics, passes their records to a plugin, and writes topics.
stages:
  large:
    from: orders.new
    plugin: builtin:jq
    config:
      program: 'select(.amount >= 100) | {id, shop, amount}'
    to: orders.large

# Declare a topic that no part reads, or that needs settings.
topics:
  orders.large: {partitions: 1}
`;

/** Records to try its stage on, before its source has written any. */
export const SAMPLES = `{"id": 1, "shop": "north", "amount": 142.5}
{"id": 2, "shop": "south", "amount": 18}
`;
