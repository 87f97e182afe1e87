# `millstream plugin deploy` applies this pipeline: from my-plugin.in to my-plugin.out.
pipeline: my-plugin

topics:
  my-plugin.in: {partitions: 1}
  my-plugin.out: {partitions: 1}
  my-plugin.rejected: {partitions: 1}

plugins:
  my-plugin:
    file: build/my-plugin.wasm
    config:
      contains: error         # keep the records whose value contains this
      mask: hunter2           # and write *** for this

stages:
  filter:
    from: my-plugin.in
    plugin: my-plugin
    to: my-plugin.out
    on_error:
      dead_letter: my-plugin.rejected
