# `millstream plugin deploy` applies this pipeline: numbered records, to my-plugin.out.
pipeline: my-plugin

topics:
  my-plugin.out: {partitions: 1}

plugins:
  my-plugin:
    file: build/my-plugin.wasm
    config:
      text: tick              # what each record says in front of its number
      every_ms: 1000          # between two records
      # last: 100             # the number that the work is done with

sources:
  ticks:
    plugin: my-plugin
    to: my-plugin.out
