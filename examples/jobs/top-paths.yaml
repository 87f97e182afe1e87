# The 10 paths with the most requests of each day.
#
#   millstream run top-paths.yaml --until-end < ../access-log/access.log
pipeline: top-paths

topics:
  top-paths.rejected:

sources:
  lines: {plugin: builtin:stdin, to: top-paths.log}

stages:
  parse:
    from: top-paths.log
    plugin: builtin:access-log-parser
    config: {timestamp: request}      # windows go by the time in the log
    to: top-paths.requests
    on_error: {dead_letter: top-paths.rejected}
  daily:
    from: top-paths.requests
    plugin: builtin:aggregate
    config: {by: [], window: 1d, grace: 2m, values: {paths: {top: 10, of: path}}}
    to: top-paths.days
  rows:                               # a record for each entry of the list
    from: top-paths.days
    plugin: builtin:jq
    config:
      program: |
        (.start / 1000 | strftime("%Y-%m-%d")) as $day
        | .paths | to_entries[]
        | {$day, rank: (.key + 1), path: .value.value, requests: .value.count}
    to: top-paths

sinks:
  print: {from: top-paths, plugin: builtin:stdout}
