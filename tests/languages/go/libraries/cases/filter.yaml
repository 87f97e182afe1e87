# Run by `millstream plugin test`.
- {name: uuid, input: [{key: uuid}], output: [{value: VERSION_7}]}
- {name: gjson, input: [{key: gjson, value: '{"a":[1,2]}'}], output: [{value: "2"}]}
- {name: decimal, input: [{key: decimal, value: "0.1"}], output: [{value: "0.3"}]}
- {name: yaml, input: [{key: yaml, value: "a: [1]"}], output: [{value: "map[a:[1]]"}]}
- {name: protobuf, input: [{key: protobuf, value: hello}], output: [{value: hello}]}
- {name: zstd, input: [{key: zstd, value: hello}], output: [{value: hello}]}
- {name: expr, input: [{key: expr, value: a * 2}], output: [{value: "8"}]}
- {name: jwt, input: [{key: jwt, value: ada}], output: [{value: ada}]}

- name: validator
  input: [{key: validator, value: "https://example.com/a"}, {key: validator, value: ada@example.com}, {key: validator, value: x}]
  output: [{value: "true"}, {value: "true"}, {value: "false"}]

- name: resty
  calls: [{url: "https://mock.invalid/x", method: POST, request_contains: '"q":1', body: hello}]
  input: [{key: resty, value: "https://mock.invalid/x"}]
  output: [{value: hello}]
