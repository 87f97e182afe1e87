# Both aggregates repartition the requests, and keep state.
pipeline: ${NAME}

topics:
  ${NAME}.lines: {partitions: 4}
  ${NAME}.parsed: {partitions: 4, config: {retention.ms: -1}}
  ${NAME}.hours: {partitions: 2, config: {retention.ms: -1}}
  ${NAME}.totals: {partitions: 2, config: {retention.ms: -1}}

stages:
  parse:
    from: ${NAME}.lines
    plugin: builtin:access-log-parser
    config: {timestamp: request}
    to: ${NAME}.parsed
  hours:
    from: ${NAME}.parsed
    plugin: builtin:aggregate
    config:
      by: [status]
      window: 1h
      grace: 2m
      values: {requests: count, bytes: {sum: bytes}}
    idle: never
    to: ${NAME}.hours
  totals:
    from: ${NAME}.parsed
    plugin: builtin:aggregate
    config:
      by: [client]
      values: {requests: count}
    to: ${NAME}.totals
