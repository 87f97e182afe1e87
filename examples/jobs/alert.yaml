# Posts an alert to a webhook for each minute that has more errors than a threshold. Each alert is one request,
# with a body like {"text": "…", "errors": 12}, as Slack's hooks take it.
#
#   tail -F access.log | millstream run alert.yaml --set HOST=https://hooks.example.com
pipeline: alert

variables:
  THRESHOLD: 10

topics:
  log.rejected:

plugins:
  webhook:
    file: builtin:webhook
    config: {url: "${HOST:-http://127.0.0.1:8080}/alerts", format: value}
    grants: {http: ["${HOST:-http://127.0.0.1:8080}"]}

sources:
  lines: {plugin: builtin:stdin, to: log}

stages:
  parse:
    from: log
    plugin: builtin:access-log-parser
    config: {timestamp: request}      # windows go by the time in the log
    to: requests
    on_error: {dead_letter: log.rejected}
  errors:
    from: requests
    plugin: builtin:jq
    config: {program: 'select(.status >= 400)'}
    to: errors
  count:
    from: errors
    plugin: builtin:aggregate
    config: {by: [], window: 1m, grace: 1m, values: {errors: count}}
    to: minutes
  check:
    from: minutes
    plugin: builtin:jq
    config:
      args:
        threshold: ${THRESHOLD}
      program: |
        select(.errors > $threshold)
        | {text: "\(.errors) errors in the minute from \(.start / 1000 | todate)", errors}
    to: alerts

sinks:
  notify: {from: alerts, plugin: webhook}
