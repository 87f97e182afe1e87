# Stores and timers of transforms (contract 0.3). README.md describes the fields.
- name: remembers values from batch to batch
  component: keeping
  as: stage
  topics: {"@in": 1, "@out": 1}
  from: ["@in"]
  to: ["@out"]
  input: [{value: x}, {value: y}, {value: z}]
  config:
    calls:
      - {record: 0, call: stores.get, store: counts, keys: [a], ok: [null]}
      - {record: 0, call: stores.write, store: counts, changes: [{key: a, value: "1"}, {key: b, value: ""}], ok: null}
      # A call sees its own changes.
      - {record: 0, call: stores.get, store: counts, keys: [a], ok: [{value: "1", format: 0}]}
      - {record: 1, call: stores.get, store: counts, keys: [b, c, a], ok: [{value: ""}, null, {value: "1"}]}
      - {record: 1, call: stores.write, store: counts, changes: [{key: a, value: "2"}, {key: b, value: null}], ok: null}
      - {record: 2, call: stores.get, store: counts, keys: [a, b], ok: [{value: "2"}, null]}
      - {record: 2, call: stores.get, store: others, keys: [a], ok: [null]}
  state: running
  committed: {"@in": 3}

- name: returns entries in the order of their keys
  component: keeping
  as: stage
  topics: {"@in": 1, "@out": 1}
  from: ["@in"]
  to: ["@out"]
  input: [{value: x}, {value: y}]
  config:
    calls:
      - call: stores.write
        store: s
        changes: [{key: b, value: "1"}, {key: aa, value: "2"}, {key: c, value: "3"}, {key: a, value: "4"}, {key: B, value: "5"}]
        ok: null
      - {record: 1, call: stores.write, store: s, changes: [{key: c, value: null}, {key: ab, value: "6"}], ok: null}
      - record: 1
        call: stores.scan
        store: s
        at_most: 10
        ok: [{key: B, value: "5", format: 0}, {key: a, value: "4"}, {key: aa, value: "2"}, {key: ab, value: "6"}, {key: b, value: "1"}]
      - {record: 1, call: stores.scan, store: s, start: aa, end: b, at_most: 10, ok: [{key: aa}, {key: ab}]}
      - {record: 1, call: stores.scan, store: s, start: a, at_most: 2, ok: [{key: a}, {key: aa}]}
      - {record: 1, call: stores.scan, store: s, start: b, end: a, at_most: 10, ok: []}
      - {record: 1, call: stores.scan, store: others, at_most: 10, ok: []}
  state: running

- name: leaves no trace of a batch that crashes it
  component: keeping
  as: stage
  topics: {"@in": 1, "@out": 1, "@dead": 1}
  from: ["@in"]
  to: ["@out"]
  dead_letter: "@dead"
  input: [{value: x}, {value: y}, {value: z}]
  config:
    calls:
      - {record: 0, call: stores.write, store: s, changes: [{key: a, value: "1"}], ok: null}
      - {record: 2, call: stores.scan, store: s, at_most: 10, ok: [{key: a, value: "1"}]}
    trap:
      record: 1
      calls:
        - {call: stores.write, store: s, changes: [{key: a, value: "2"}, {key: b, value: "2"}]}
        - {call: timers.set, timers: [{clock: wall, at: 1700000000000, key: k}]}
  state: running
  output:
    # No timer is among them.
    "@out": [{}, {}]
    "@dead": [{value: y}]

- name: leaves no trace of a batch that it wants to retry
  component: keeping
  as: stage
  topics: {"@in": 1, "@out": 1}
  from: ["@in"]
  to: ["@out"]
  input: [{value: x}]
  config:
    retry: {record: 0}
    calls:
      - {call: stores.get, store: s, keys: [a], ok: [null]}
      - {call: stores.write, store: s, changes: [{key: a, value: "1"}], ok: null}
  state: running
  committed: {"@in": 1}

- name: forgets values when their time has passed
  component: keeping
  as: stage
  topics: {"@in": 1, "@out": 1}
  from: ["@in"]
  to: ["@out"]
  input: [{value: x}, {value: y}]
  config:
    calls:
      - call: stores.write
        store: s
        changes: [{key: a, value: "1", lifetime_ms: 0}, {key: b, value: "1", lifetime_ms: 3600000}, {key: c, value: "1", lifetime_ms: 0}]
        ok: null
      # The last change counts.
      - {call: stores.write, store: s, changes: [{key: c, value: "2"}], ok: null}
      - {record: 1, call: stores.get, store: s, keys: [a, b, c], ok: [null, {value: "1"}, {value: "2"}]}
      - {record: 1, call: stores.scan, store: s, at_most: 10, ok: [{key: b}, {key: c}]}
  state: running

- name: gives its values a format
  component: keeping
  as: stage
  topics: {"@in": 1, "@out": 1}
  from: ["@in"]
  to: ["@out"]
  input: [{value: x}, {value: y}]
  config:
    init:
      - {call: stores.open, store: s, format: 3, older: [1, 2], ok: null}
      - {call: stores.open, store: a/b, format: 1, older: [], err: invalid}
    calls:
      - {call: stores.open, store: s, format: 4, older: [3], err: unavailable}
      - {call: stores.write, store: s, changes: [{key: a, value: "1"}], ok: null}
      - {call: stores.write, store: others, changes: [{key: a, value: "1"}], ok: null}
      - {record: 1, call: stores.get, store: s, keys: [a], ok: [{value: "1", format: 3}]}
      - {record: 1, call: stores.scan, store: s, at_most: 1, ok: [{value: "1", format: 3}]}
      - {record: 1, call: stores.get, store: others, keys: [a], ok: [{value: "1", format: 0}]}
  state: running

- name: has no state while it starts
  component: keeping
  as: stage
  topics: {"@in": 1, "@out": 1}
  from: ["@in"]
  to: ["@out"]
  input: [{value: x}]
  config:
    init:
      - {call: stores.get, store: s, keys: [a], err: unavailable}
      - {call: stores.scan, store: s, at_most: 1, err: unavailable}
      - {call: stores.write, store: s, changes: [{key: a, value: "1"}], err: unavailable}
      - {call: timers.set, timers: [{clock: event, at: 1, key: k}], err: unavailable}
      - {call: timers.cancel, timers: [{clock: event, at: 1, key: k}], err: unavailable}
      - {call: timers.event-time, err: unavailable}
  state: running

- name: names what no store can take
  component: keeping
  as: stage
  topics: {"@in": 1, "@out": 1}
  from: ["@in"]
  to: ["@out"]
  input: [{value: x}]
  config:
    calls:
      - {call: stores.get, store: "", keys: [a], err: invalid}
      - {call: stores.scan, store: a/b, at_most: 1, err: invalid}
      - {call: stores.write, store: no blanks, changes: [{key: a, value: "1"}], err: invalid}
      - {call: stores.write, store: s, changes: [{key: a, value: "1"}, {key: b, value: {repeat: x, times: 2000000}}], err: invalid}
      - {call: timers.set, timers: [{clock: event, at: -1, key: k}], err: invalid}
      # Of a call that fails nothing is done.
      - {call: stores.get, store: s, keys: [a, b], ok: [null, null]}
  state: running

- name: has a limit of bytes
  component: keeping
  as: stage
  topics: {"@in": 1, "@out": 1}
  from: ["@in"]
  to: ["@out"]
  input: [{value: x}]
  limits: {state_bytes_max: 10000}
  config:
    calls:
      - {call: stores.write, store: s, changes: [{key: a, value: {repeat: x, times: 20000}}], err: full}
      - {call: timers.set, timers: [{clock: event, at: 1, key: {repeat: x, times: 20000}}], err: full}
      - {call: stores.get, store: s, keys: [a], ok: [null]}
      - {call: stores.write, store: s, changes: [{key: a, value: "1"}], ok: null}
  state: running

- name: has a limit of keys
  component: keeping
  as: stage
  topics: {"@in": 1, "@out": 1}
  from: ["@in"]
  to: ["@out"]
  input: [{value: x}]
  limits: {state_keys_max: 5}
  config:
    calls:
      - call: stores.write
        store: s
        changes: [{key: a, value: ""}, {key: b, value: ""}, {key: c, value: ""}, {key: d, value: ""}, {key: e, value: ""}, {key: f, value: ""}]
        err: full
      - {call: stores.write, store: s, changes: [{key: a, value: ""}], ok: null}
  state: running

- name: is called when the records reach a time
  component: keeping
  as: stage
  topics: {"@in": 1, "@out": 1}
  from: ["@in"]
  to: ["@out"]
  input: [{value: x, timestamp: 1700000000000}, {value: y, timestamp: 1700000000003}, {value: z, timestamp: 1700000000010}]
  config:
    calls:
      # It follows the records with a delay. The timers show how far it comes.
      - {record: 0, call: timers.event-time, ok: null}
      - record: 0
        call: timers.set
        timers:
          - {clock: event, at: 1700000000005, key: second}
          - {clock: event, at: 1700000000004, key: first}
          - {clock: event, at: 1700000000004, key: cancelled}
          - {clock: event, at: 1700000000011, key: later}
        ok: null
      # There is one for each clock, time and key.
      - {record: 1, call: timers.set, timers: [{clock: event, at: 1700000000004, key: first}], ok: null}
      - {record: 1, call: timers.cancel, timers: [{clock: event, at: 1700000000004, key: cancelled}, {clock: event, at: 7, key: unknown}], ok: null}
  state: running
  output:
    "@out":
      - {timestamp: 1700000000000}
      - {timestamp: 1700000000003}
      - {timestamp: 1700000000010}
      - {timestamp: 1700000000004, value: {topic: "timer:event", partition: 0, timestamp: 1700000000004, key: first, value: null}}
      - {timestamp: 1700000000005, value: {topic: "timer:event", partition: 0, timestamp: 1700000000005, key: second, value: null}}

- name: is called when the clock reaches a time
  component: keeping
  as: stage
  topics: {"@in": 1, "@out": 1}
  from: ["@in"]
  to: ["@out"]
  input: [{value: x, timestamp: 1700000000000}]
  config:
    calls:
      # The times are in the years 2023 and 2100.
      - {call: timers.set, timers: [{clock: wall, at: 1700000000007, key: k}, {clock: wall, at: 4102444800000, key: later}], ok: null}
  state: running
  output:
    "@out":
      - {timestamp: 1700000000000}
      - {timestamp: 1700000000007, value: {topic: "timer:wall", partition: 0, timestamp: 1700000000007, key: k, value: null}}

- name: keeps no state on ingest
  component: keeping
  as: ingest
  topics: {"@in": 1}
  from: ["@in"]
  config: {}
  refused: keeps state

- name: keeps no state on a view
  component: keeping
  as: view
  topics: {"@in": 1}
  from: ["@in"]
  to: ["@view"]
  config: {}
  refused: keeps state
