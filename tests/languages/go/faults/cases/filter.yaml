# Run by `millstream plugin test`.
- name: a panic rejects its record with the line, and rolls back its state
  input: [{key: panic, value: ab}, {key: panic, value: abcd}]
  output: [{value: d}]
  rejected: [{index: 0, reason: "main.go:35: panic: runtime error: index out of range"}]
  state: {seen: {abcd: '"yes"'}}

- name: a record that is masked in place is written masked
  input: [{key: mask, value: "123456"}]
  output: [{value: "***456"}]

- name: mistakes are named
  input: [{key: unexported, value: x}, {key: bytes, value: x}, {key: integer, value: "{"}]
  output: []
  rejected:
    - {index: 0, reason: 'begin "masked" with a capital letter'}
    - {index: 1, reason: use WithValue}
    - {index: 2, reason: "main.go:45: the value is not the expected JSON"}

- name: large integers stay exact
  input: [{key: integer, value: '{"id":9007199254740993}'}]
  output: [{value: '{"id":9007199254740993}'}]

- name: time zones and the clock work
  input: [{key: zone, value: Asia/Tokyo, timestamp: 0}, {key: clock}]
  output: [{value: "1970-01-01T09:00:00+09:00"}, {value: "true"}]

- name: a socket fails with the reason
  input: [{key: socket}]
  output: []
  rejected: [{index: 0, reason: a plugin has no sockets}]

- name: the raw contract can be called
  schemas: [{subject: numbers, format: avro, text: '"long"'}]
  input: [{key: schema, value: unknown}, {key: schema, value: numbers}]
  output: [{value: '"long"'}]

- name: a data file can be read
  input: [{key: file, value: greeting.txt}, {key: file, value: /greeting.txt}, {key: file, value: other.txt}]
  output: [{value: "hello\n"}, {value: "hello\n"}]
  rejected: [{index: 2, reason: "open other.txt: No such file"}]
