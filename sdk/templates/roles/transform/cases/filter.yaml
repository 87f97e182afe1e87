# Run by `millstream plugin test`.
- name: keeps what contains the text, as it is
  config: {contains: error}
  input:
    - {key: a, value: "error: disk full", timestamp: 7, headers: {host: h1}}
    - {key: b, value: "all is well"}
  output:
    - {key: a, value: "error: disk full", timestamp: 7, headers: {host: h1}}

- name: masks what nobody should see
  config: {contains: error, mask: hunter2}
  input:
    - {key: a, value: "error: hunter2 is not the password, is hunter2", timestamp: 7, headers: {host: h1}}
    - {key: b, value: "error: no password"}
  output:
    - {key: a, value: "error: *** is not the password, is ***", timestamp: 7, headers: {host: h1}}
    - {key: b, value: "error: no password"}

- name: rejects a value that is not text
  config: {contains: error}
  input:
    - {key: a, value: null}
    - {key: b, value: "error: Größe überschritten"}
  output:
    - {key: b, value: "error: Größe überschritten"}
  rejected:
    - {index: 0, reason: the value is null}
