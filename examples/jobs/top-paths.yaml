# The 10 paths with the most requests of each day.
#
#   millstream run top-paths.yaml --until-end < ../access-log/access.log
pipeline: top-paths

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
  daily:
    from: requests
    plugin: builtin:aggregate
    config: {by: [], window: 1d, grace: 2m, values: {paths: {top: 10, of: path}}}
    to: days
  rows:                               # a record for each entry of the list
    from: days
    plugin: builtin:jq
    config:
      program: |
        (.start / 1000 | strftime("%Y-%m-%d")) as $day
        | .paths | to_entries[]
        | {$day, rank: (.key + 1), path: .value.value, requests: .value.count}
    to: top-paths

sinks:
  print: {from: top-paths, plugin: builtin:stdout}
