# A pipeline to start from: it reads orders as JSON lines, and prints the turnover of each customer's large orders.
#
#   echo '{"customer": "ada", "amount": 250}' | millstream run FILE_NAME --until-end
#   millstream test FILE_NAME              runs the cases in CASES_NAME
#   millstream plugin list --builtin       lists the plugins that need no code
#
# Without --until-end, `millstream run` keeps running, and applies this file each time that you save it.
pipeline: PIPELINE_NAME
edition: 2

# Sources write records to topics. A topic that one part writes and another reads needs no declaration.
sources:
  input:
    plugin: builtin:stdin       # one record for each line
    to: orders

# Each stage reads topics, passes their records to a plugin, and writes topics.
stages:
  large:
    from: orders
    plugin: builtin:filter
    config: {field: amount, gte: 100}
    to: orders.large
    on_error: {dead_letter: orders.rejected}    # for lines that are not JSON. The default is to stop

  turnover:
    from: orders.large
    plugin: builtin:aggregate
    config:
      by: [customer]
      values: {orders: count, turnover: {sum: amount}}
      # This writes the new totals after each order. With `window: 1h`, it writes one result for each hour.
    to: turnover

# Sinks deliver the records of topics.
sinks:
  output:
    from: turnover
    plugin: builtin:stdout      # one line for each record

# Declare a topic that no part reads, or that needs settings, like `orders: {partitions: 6}`.
topics:
  orders.rejected:
