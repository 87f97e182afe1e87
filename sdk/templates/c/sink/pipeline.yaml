# `millstream plugin deploy` applies this pipeline: from my-plugin.in, a summary of each poll to my-plugin.out.
pipeline: my-plugin

topics:
  my-plugin.in: {partitions: 1}
  my-plugin.out: {partitions: 1}

plugins:
  my-plugin:
    file: build/my-plugin.wasm
    config:
      at_most: 500            # records of one poll

sinks:
  summary:
    from: my-plugin.in
    plugin: my-plugin
    to: my-plugin.out
