# `millstream plugin deploy` applies this pipeline: from my-plugin.in, the count of each record's key to my-plugin.out.
pipeline: my-plugin

topics:
  my-plugin.in: {partitions: 1}
  my-plugin.out: {partitions: 1}
  my-plugin.rejected: {partitions: 1}

plugins:
  my-plugin:
    file: build/my-plugin.wasm

stages:
  count:
    from: my-plugin.in
    plugin: my-plugin
    to: my-plugin.out
    on_error:
      dead_letter: my-plugin.rejected
