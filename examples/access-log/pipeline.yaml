# From the lines of a web server's access log to its errors, counted by status and path and by minute, and to its requests in each hour.
pipeline: access-log

topics:
  access-log:                 # the lines, as the server writes them
    partitions: 3
  access-log.parsed:          # JSON, by client
    partitions: 3
    config:
      retention.ms: -1        # its records have the times of their requests, which can be years ago
  access-log.rejected:        # lines that are none, with the reason in their headers
    partitions: 1
  access-log.errors:          # JSON, by status and path: compaction leaves the newest count of each
    partitions: 1
    config:
      cleanup.policy: compact
      min.compaction.lag.ms: 86400000   # a day, in which the last stage can read each error
  access-log.per-minute:      # JSON, by minute: compaction leaves the newest count of each
    partitions: 1
    config:
      cleanup.policy: compact
  access-log.per-hour:        # JSON: the requests of each status and hour, written once when the hour is over
    partitions: 1
    config:
      retention.ms: -1

# The plugins ship with the binary: `millstream plugin list --builtin` lists them all.
stages:
  parse:
    from: access-log
    plugin: builtin:access-log-parser
    config:
      timestamp: request      # windows go by the time in the log
    to: access-log.parsed
    on_error:
      dead_letter: access-log.rejected
  errors:
    from: access-log.parsed
    plugin: builtin:access-log-errors
    config:
      min_status: 400
    to: access-log.errors
    on_error: stop            # the stage before writes nothing that this one cannot read
  per-minute:                 # the counts are state: they are exact also if the node is killed
    from: access-log.errors
    plugin: builtin:aggregate
    config:
      by: [{first: 16, of: time}]   # the minute in the log, like 2015-05-17T10:05
      values: {errors: count}
    to: access-log.per-minute
  per-hour:                   # an hour closes when all three partitions of the log have passed it
    from: access-log.parsed
    plugin: builtin:aggregate
    config:
      by: [status]
      window: 1h
      grace: 2m               # a server logs a request when it ends, with the time at which it began
      values: {requests: count}
    to: access-log.per-hour
