# Requests and bytes by status and hour.
#
#   millstream run traffic.yaml --until-end < ../access-log/access.log
pipeline: traffic

topics:
  traffic.rejected:

sources:
  lines: {plugin: builtin:stdin, to: traffic.log}

stages:
  parse:
    from: traffic.log
    plugin: builtin:access-log-parser
    config: {timestamp: request}      # windows go by the time in the log
    to: traffic.requests
    on_error: {dead_letter: traffic.rejected}
  hourly:
    from: traffic.requests
    plugin: builtin:aggregate
    config:
      by: [status]
      window: 1h
      grace: 2m                       # a server logs a request when it ends, with the time at which it began
      values: {requests: count, bytes: {sum: bytes}}
    to: traffic.hours
  format:
    from: traffic.hours
    plugin: builtin:jq
    config: {program: '{hour: (.start / 1000 | todate), status, requests, bytes}'}
    to: traffic

sinks:
  print: {from: traffic, plugin: builtin:stdout}
