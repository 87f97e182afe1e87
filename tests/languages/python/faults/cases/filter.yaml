- name: a mistake is named, and writes nothing
  input: [{key: dict}, {key: none}, {key: field}, {key: assign}, {key: await}, {key: raise}, {key: json, value: 1}]
  output: [{value: 1}]
  rejected:
    - {index: 0, reason: "returned dict, not a record"}
    - {index: 1, reason: returned None}
    - {index: 2, reason: unexpected keyword argument 'valeu'}
    - {index: 3, reason: "return record.replace(value=...)"}
    - {index: 4, reason: coroutine 'post' was never awaited}
    - {index: 5, reason: "KeyError: 'card' (plugin.py:24)"}

- name: what can't work says why
  input: [{key: socket}, {key: thread}, {key: ssl}]
  output: []
  rejected:
    - {index: 0, reason: a plugin has no sockets}
    - {index: 1, reason: a plugin has no threads}
    - {index: 2, reason: the host speaks TLS}

- name: requests and urllib work, with https
  calls:
    - {url: "https://service.invalid/", method: POST, request_contains: "[7]", body: posted}
    - {url: "https://service.invalid/", method: GET, body: got}
  input: [{key: requests}, {key: urllib}]
  output: [{value: posted}, {value: got}]

- name: large integers stay exact
  input: [{key: json, value: '{"id": 123456789012345678901234567890}'}]
  output: [{value: '{"id":123456789012345678901234567890}'}]

- name: time zones, the clock and late imports work
  input: [{key: zone, value: "2026-03-01 23:30+0000"}, {key: clock}, {key: codec, value: €}]
  output: [{value: "2026-03-02T08:30:00+09:00"}, {value: true}, {value: "80"}]

- name: reads a data file
  input: [{key: file}]
  output: [{value: "hello from a file, 17 bytes"}]

- name: a changed copy is not lost
  input: [{key: copy, value: {card: "4111"}}]
  output: []
  rejected: [{index: 0, reason: "record.replace(json=changed)"}]

- name: memory does not grow with the bytes that are passed to the host
  limits: {call_timeout_ms: 30000}
  input: [{key: upload}]
  output: [{value: taken}]
