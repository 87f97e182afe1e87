# Reads names, writes greetings.
pipeline: hello

topics:
  names:
    partitions: 1
  greetings:
    partitions: 1

plugins:
  hello: build/hello.wasm

stages:
  greet:
    from: names
    plugin: hello
    to: greetings
    on_error: skip            # names that are not text
