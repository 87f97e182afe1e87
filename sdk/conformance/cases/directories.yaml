# Granted directories: contract 0.4.

- name: lists and reads a directory, and can't change it
  component: filing
  as: source
  topics: {"@report": 1}
  to: ["@report"]
  read: {logs: {b.log: "one\ntwo\n", a/deep.log: ""}}
  config:
    init:
      - {call: directories.granted, ok: [{name: logs, writable: false}]}
    calls:
      - {call: directories.owner, ok: true}
      - call: directories.entries
        directory: logs
        path: ""
        ok: [{name: a, metadata: {kind: directory}}, {name: b.log, metadata: {kind: file, size: 8}}]
      - {call: directories.entries, directory: logs, path: a, ok: [{name: deep.log}]}
      - {call: directories.entries, directory: logs, path: absent, err: not-found}
      - {call: directories.entries, directory: logs, path: "..", err: invalid}
      - {call: directories.entries, directory: others, path: "", err: not-granted, says: others}
      - {call: directories.reader.stat, directory: logs, path: b.log, ok: {kind: file, size: 8}}
      - {call: directories.reader.read, directory: logs, path: b.log, offset: 4, max_bytes: 2, ok: tw}
      - {call: directories.reader.read, directory: logs, path: b.log, offset: 800, max_bytes: 2, ok: ""}
      - {call: directories.open, directory: logs, path: a, err: invalid}
      - {call: directories.open, directory: logs, path: /b.log, err: invalid}
      - {call: directories.open, directory: logs, path: b.log, times: 17, err: invalid}
      - {call: directories.open, directory: logs, path: b.log, times: 16, ok: 16}
      - {call: directories.append, directory: logs, path: b.log, bytes: x, err: not-granted, says: to write}
      - {call: directories.remove, directory: logs, path: b.log, err: not-granted}
  state: finished

- name: publishes a file, and replaces none
  component: filing
  as: source
  topics: {"@report": 1}
  to: ["@report"]
  write: {out: {old: kept}}
  config:
    calls:
      - {call: directories.granted, ok: [{name: out, writable: true}]}
      - {call: directories.append, directory: out, path: tmp/part, bytes: x, err: not-found}
      - {call: directories.create, directory: out, path: tmp/part, ok: null}
      - {call: directories.create, directory: out, path: old, err: exists}
      - {call: directories.create, directory: out, path: ../escaped, err: invalid}
      - {call: directories.create, directory: out, path: "a\0b", err: invalid}
      - {call: directories.append, directory: out, path: tmp/part, bytes: "one\ntw", ok: null}
      - {call: directories.truncate, directory: out, path: tmp/part, size: 4, ok: null}
      - {call: directories.truncate, directory: out, path: tmp/part, size: 400, ok: null}
      - {call: directories.append, directory: out, path: tmp/part, bytes: "three\n", ok: null}
      - {call: directories.sync, directory: out, path: tmp/part, ok: null}
      - {call: directories.rename, directory: out, path: tmp/part, new_path: old, err: exists}
      - {call: directories.remove, directory: out, path: tmp, err: exists}
      - {call: directories.rename, directory: out, path: tmp/part, new_path: a/b/new, ok: null}
      - {call: directories.rename, directory: out, path: tmp/part, new_path: c/new, err: not-found}
      - {call: directories.remove, directory: out, path: tmp, ok: null}
      - {call: directories.entries, directory: out, path: "", ok: [{name: a}, {name: old}]}
      - {call: directories.reader.read, directory: out, path: a/b/new, max_bytes: 100, ok: "one\nthree\n"}
      - {call: directories.reader.read, directory: out, path: old, max_bytes: 100, ok: kept}
      - {call: directories.remove, directory: out, path: old, ok: null}
      - {call: directories.open, directory: out, path: old, err: not-found}
  state: finished

- name: needs a granted directory
  component: filing
  as: source
  topics: {"@report": 1}
  to: ["@report"]
  refused: imports directories, which is not granted
