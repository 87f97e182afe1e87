# `millstream plugin deploy` applies this pipeline: from my-plugin.in, a summary of each record to my-plugin.out.
pipeline: my-plugin

topics:
  my-plugin.in: {partitions: 1}
  my-plugin.out: {partitions: 1}

plugins:
  my-plugin:
    file: build/my-plugin.wasm
    config:
      at_most: 500            # bytes of one value

sinks:
  summary:
    from: my-plugin.in
    plugin: my-plugin
    queue: {order: key}       # a record that fails delays only the later records of its key
    to: my-plugin.out
