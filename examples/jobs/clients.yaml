# The number of different clients in each hour.
#
#   millstream run clients.yaml --until-end < ../access-log/access.log
pipeline: clients

topics:
  log.rejected:

sources:
  lines: {plugin: builtin:stdin, to: log}

stages:
  parse:
    from: log
    plugin: builtin:access-log-parser
    config: {timestamp: request}      # windows go by the time in the log
    to: requests
    on_error: {dead_letter: log.rejected}
  hourly:
    from: requests
    plugin: builtin:aggregate
    config: {by: [], window: 1h, grace: 2m, values: {clients: {distinct: client}}}
    to: hours
  format:
    from: hours
    plugin: builtin:jq
    config: {program: '{hour: (.start / 1000 | todate), clients}'}
    to: clients

sinks:
  print: {from: clients, plugin: builtin:stdout}
