# Appends the records of redis-sink.in to the list `events` of a Redis on this machine.
pipeline: redis-sink

topics:
  redis-sink.in: {partitions: 1}

plugins:
  redis-sink:
    file: build/redis-sink.wasm
    grants: {tcp: ["127.0.0.1:6379"]}
    config: {host: 127.0.0.1, port: 6379, list: events}

sinks:
  push:
    from: redis-sink.in
    plugin: redis-sink
