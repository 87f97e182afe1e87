# The number of different clients in each hour.
#
#   millstream run clients.yaml --until-end < ../access-log/access.log
pipeline: clients

topics:
  clients.rejected:

sources:
  lines: {plugin: builtin:stdin, to: clients.log}

stages:
  parse:
    from: clients.log
    plugin: builtin:access-log-parser
    config: {timestamp: request}      # windows go by the time in the log
    to: clients.requests
    on_error: {dead_letter: clients.rejected}
  hourly:
    from: clients.requests
    plugin: builtin:aggregate
    config: {by: [], window: 1h, grace: 2m, values: {clients: {distinct: client}}}
    to: clients.hours
  format:
    from: clients.hours
    plugin: builtin:jq
    config: {program: '{hour: (.start / 1000 | todate), clients}'}
    to: clients

sinks:
  print: {from: clients, plugin: builtin:stdout}
