# Posts an alert to a webhook for each minute that has more errors than a threshold. Each alert is one request,
# with a body like {"text": "…", "errors": 12}, as Slack's hooks take it.
#
#   tail -F access.log | millstream run alert.yaml --set HOST=https://hooks.example.com
pipeline: alert

variables:
  THRESHOLD: 10

topics:
  alert.rejected:

plugins:
  webhook:
    file: builtin:webhook
    config: {url: "${HOST:-http://127.0.0.1:8080}/alerts", format: value}
    grants: {http: ["${HOST:-http://127.0.0.1:8080}"]}

sources:
  lines: {plugin: builtin:stdin, to: alert.log}

stages:
  parse:
    from: alert.log
    plugin: builtin:access-log-parser
    config: {timestamp: request}      # windows go by the time in the log
    to: alert.requests
    on_error: {dead_letter: alert.rejected}
  errors:
    from: alert.requests
    plugin: builtin:jq
    config: {program: 'select(.status >= 400)'}
    to: alert.errors
  count:
    from: alert.errors
    plugin: builtin:aggregate
    config: {by: [], window: 1m, grace: 1m, values: {errors: count}}
    to: alert.minutes
  check:
    from: alert.minutes
    plugin: builtin:jq
    config:
      args:
        threshold: ${THRESHOLD}
      program: |
        select(.errors > $threshold)
        | {text: "\(.errors) errors in the minute from \(.start / 1000 | todate)", errors}
    to: alert.alerts

sinks:
  notify: {from: alert.alerts, plugin: webhook}
