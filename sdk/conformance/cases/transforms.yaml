# Both forms of a transform, in its three places: each case holds for each of its components. README.md describes the fields.
- name: sees each record, on a stage
  component: [typed, batch]
  as: stage
  topics: {"@in": 1, "@out": 1}
  from: ["@in"]
  to: ["@out"]
  input:
    - {key: a, value: x, timestamp: 1700000000000, headers: [{key: h, value: v}, {key: h, value: null}]}
    - {key: null, value: y, timestamp: 1700000000005}
    - {key: b, value: null, timestamp: 1700000000003}
  config: null
  state: running
  log: [{level: info, text: init}]
  output:
    "@out":
      - key: a
        timestamp: 1700000000000
        headers: [{key: h, value: v}, {key: h, value: null}]
        value: {position: stream, topic: "@in", partition: 0, append_time: null, offset: 0, timestamp: 1700000000000, key: a, value: x, headers: [{key: h, value: v}, {key: h, value: null}]}
      - {key: null, timestamp: 1700000000005, value: {offset: 1, timestamp: 1700000000005, key: null, value: y, headers: []}}
      - {key: b, timestamp: 1700000000003, value: {offset: 2, timestamp: 1700000000003, key: b, value: null, headers: []}}

- name: sees each record, on ingest
  component: [typed, batch]
  as: ingest
  topics: {"@in": 1}
  from: ["@in"]
  input: [{key: a, value: x, timestamp: 1700000000000}]
  config: null
  state: running
  output:
    "@in":
      - {key: a, timestamp: 1700000000000, value: {position: ingest, topic: "@in", partition: 0, offset: 0, timestamp: 1700000000000, key: a, value: x}}

- name: sees each record, on a view
  component: [typed, batch]
  as: view
  topics: {"@in": 1}
  from: ["@in"]
  to: ["@view"]
  input: [{key: a, value: x, timestamp: 1700000000000}, {key: a, value: y, timestamp: 1700000000001}]
  config: null
  state: running
  output:
    "@view":
      - {offset: 0, key: a, timestamp: 1700000000000, value: {position: view, topic: "@in", partition: 0, offset: 0, key: a, value: x}}
      - {offset: 1, key: a, timestamp: 1700000000001, value: {position: view, topic: "@in", partition: 0, offset: 1, key: a, value: y}}

- name: refuses records in front of a topic
  component: [typed, batch]
  as: ingest
  topics: {"@in": 1}
  from: ["@in"]
  input: [{key: a, value: x}]
  config: {outputs: [], packed: "", rejected: [{index: 0, reason: not so}]}
  state: running
  # The producer hears it.
  refused_records: 1
  output: {"@in": []}

- name: keeps, drops, changes and multiplies
  component: typed
  as: stage
  topics: {"@in": 1, "@out": 2, "@other": 1}
  from: ["@in"]
  to: ["@out", "@other"]
  input: [{key: a, value: x, timestamp: 1700000000000}]
  config:
    outputs:
      - {index: 0, partition: 1}
      - {index: 0, partition: 1, timestamp: 1700000000007, body: {key: null, value: new, headers: [{key: h, value: v}]}}
      - {index: 0, partition: 1, body: {key: k, value: null, headers: []}}
      - {index: 0, topic: "@other"}
  state: running
  output:
    "@out":
      - {partition: 1, key: a, value: x, timestamp: 1700000000000, headers: []}
      - {partition: 1, key: null, value: new, timestamp: 1700000000007, headers: [{key: h, value: v}]}
      - {partition: 1, key: k, value: null, timestamp: 1700000000000}
    "@other": [{key: a, value: x, timestamp: 1700000000000}]

- name: keeps a run of records
  component: batch
  as: stage
  topics: {"@in": 1, "@out": 1}
  from: ["@in"]
  to: ["@out"]
  input: [{value: x}]
  # RUN, index delta +1, count 1.
  config: {packed: "10 02 02"}
  state: running
  output: {"@out": [{key: null, value: x}]}

- name: replaces a record, in the packed encoding
  component: batch
  as: stage
  topics: {"@in": 1, "@out": 2}
  from: ["@in"]
  to: ["@out"]
  input: [{key: a, value: x, timestamp: 1700000000000}]
  # BODY|PARTITION|TIMESTAMP, index delta +1, partition 1, timestamp 1700000000000 + 0, key null, value "hi", no headers; then
  # PARTITION, delta 0: the input once more.
  config: {packed: "0d 02 02 80 a0 ab fe f9 62 0a 01 04 68 69 00 04 00 02"}
  state: running
  output:
    "@out": [{partition: 1, timestamp: 1700000000000, key: null, value: hi}, {partition: 1, key: a, value: x}]

- name: drops everything
  component: [typed, batch]
  as: stage
  topics: {"@in": 1, "@out": 1}
  from: ["@in"]
  to: ["@out"]
  input: [{value: x}]
  config: {outputs: [], packed: ""}
  state: running
  committed: {"@in": 1}
  output: {"@out": []}

- name: rejects a record
  component: [typed, batch]
  as: stage
  topics: {"@in": 1, "@out": 1, "@dead": 1}
  from: ["@in"]
  to: ["@out"]
  dead_letter: "@dead"
  input: [{key: a, value: x}]
  config: {outputs: [], packed: "", rejected: [{index: 0, reason: not so}]}
  state: running
  output:
    "@out": []
    "@dead": [{key: a, value: x}]

- name: is called again with a batch that it can't map now
  component: [typed, batch]
  as: stage
  topics: {"@in": 1, "@out": 1}
  from: ["@in"]
  to: ["@out"]
  input: [{key: a, value: x}]
  config: {retry: {times: 2}, outputs: [{index: 0}], packed: "10 02 02"}
  state: running
  output: {"@out": [{key: a, value: x}]}

- name: stops its stage
  component: [typed, batch]
  as: stage
  topics: {"@in": 1, "@out": 1}
  from: ["@in"]
  to: ["@out"]
  input: [{value: x}]
  config: {stop: look here}
  state: failed
  kind: stop
  reason: look here
  output: {"@out": []}

- name: traps
  component: [typed, batch]
  as: stage
  topics: {"@in": 1, "@out": 1}
  from: ["@in"]
  to: ["@out"]
  input: [{value: x}]
  config: {trap: true}
  state: failed
  kind: trap
  reason: told to trap
  output: {"@out": []}

- name: names a record that is not there
  component: [typed, batch]
  as: stage
  topics: {"@in": 1, "@out": 1}
  from: ["@in"]
  to: ["@out"]
  input: [{value: x}]
  # Index delta +2: the second record of one.
  config: {outputs: [{index: 7}], packed: "00 04"}
  state: failed
  kind: invalid_output
  output: {"@out": []}

- name: names a topic that is none of its own
  component: [typed, batch]
  as: stage
  topics: {"@in": 1, "@out": 1}
  from: ["@in"]
  to: ["@out"]
  input: [{value: x}]
  # TOPIC, index delta +1, "foo".
  config: {outputs: [{index: 0, topic: foo}], packed: "02 02 06 66 6f 6f"}
  state: failed
  kind: rejected
  output: {"@out": []}

- name: rejects a record that has outputs
  component: [typed, batch]
  as: stage
  topics: {"@in": 1, "@out": 1}
  from: ["@in"]
  to: ["@out"]
  input: [{value: x}]
  config: {outputs: [{index: 0}], packed: "10 02 02", rejected: [{index: 0, reason: both}]}
  state: failed
  kind: invalid_output
  output: {"@out": []}

- name: rejects a record twice
  component: [typed, batch]
  as: stage
  topics: {"@in": 1, "@out": 1}
  from: ["@in"]
  to: ["@out"]
  input: [{value: x}]
  config: {outputs: [], packed: "", rejected: [{index: 0, reason: one}, {index: 0, reason: two}]}
  state: failed
  kind: invalid_output
  output: {"@out": []}

- name: breaks the packed encoding with an unknown flag
  component: batch
  as: stage
  topics: {"@in": 1, "@out": 1}
  from: ["@in"]
  to: ["@out"]
  input: [{value: x}]
  config: {packed: "20 02"}
  state: failed
  kind: invalid_output
  output: {"@out": []}

- name: breaks the packed encoding with a run that has a body
  component: batch
  as: stage
  topics: {"@in": 1, "@out": 1}
  from: ["@in"]
  to: ["@out"]
  input: [{value: x}]
  config: {packed: "11 02 02 0a 01 04 68 69 00"}
  state: failed
  kind: invalid_output
  output: {"@out": []}

- name: breaks the packed encoding with a body that ends too early
  component: batch
  as: stage
  topics: {"@in": 1, "@out": 1}
  from: ["@in"]
  to: ["@out"]
  input: [{value: x}]
  config: {packed: "01 02 0a 01 04 68"}
  state: failed
  kind: invalid_output
  output: {"@out": []}

- name: makes two records of one in front of a topic
  component: typed
  as: ingest
  topics: {"@in": 1}
  from: ["@in"]
  input: [{value: x}]
  config: {outputs: [{index: 0}, {index: 0}]}
  state: running
  refused_records: 1
  output: {"@in": []}

- name: refuses its configuration
  component: [typed, batch]
  as: stage
  topics: {"@in": 1, "@out": 1}
  from: ["@in"]
  to: ["@out"]
  config: {refuse: "`every` is missing"}
  refused: "`every` is missing"

- name: reads its configuration, counts, and is lent a secret, on a stage
  component: asking
  as: stage
  topics: {"@in": 1, "@report": 1}
  from: ["@in"]
  to: ["@report"]
  secrets: {password: "open sesame\n"}
  input: [{key: a, value: x}]
  config:
    note: a text
    init:
      - {call: config.get, ok: {note: a text}}
      - {call: secrets.secret.reveal, name: password, ok: open sesame}
    calls:
      - {call: config.get, ok: {note: a text}}
      - {call: metrics.counter, name: asked, by: 2, ok: null}
      - {call: metrics.counter, name: asked, by: 3, ok: null}
      - {call: metrics.gauge, name: level, value: -1.5, ok: null}
      - {call: metrics.histogram, name: seconds, value: 0.5, ok: null}
      - {call: metrics.counter, name: level, by: 1, err: invalid}
      - {call: metrics.gauge, name: level, value: nan, err: invalid}
      - {call: secrets.get, name: password, ok: null}
      - {call: secrets.get, name: other, err: not-granted}
      - {call: secrets.secret.reveal, name: password, ok: open sesame}
      - {call: secrets.secret.reference, name: password, ok: true}
      - {call: log.log, level: info, message: it is open sesame, ok: null}
  state: running
  log: [{level: info, text: "it is [secret]"}]
  metrics:
    - 'millstream_plugin_counter_total{pipeline="PIPELINE",plugin="PLUGIN",name="asked"} 5'
    - 'millstream_plugin_gauge{pipeline="PIPELINE",plugin="PLUGIN",name="level"} -1.5'
    - 'millstream_plugin_histogram_count{pipeline="PIPELINE",plugin="PLUGIN",name="seconds"} 1'

- name: is refused a secret that is not granted
  component: asking
  as: stage
  topics: {"@in": 1, "@report": 1}
  from: ["@in"]
  to: ["@report"]
  refused: secrets, which is not granted in stage
