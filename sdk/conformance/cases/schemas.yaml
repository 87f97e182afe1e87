# The schema registry: contract 0.5.

- name: a transform reads schemas by id, GUID and subject
  component: asking
  as: stage
  topics: {"@in": 1, "@out": 1}
  schemas:
    "@in": {format: avro, text: '"string"'}
    "@out":
      format: avro
      text: '["null","Pair"]'
      references: {Pair: {subject: "@pair", text: '{"type":"fixed","name":"Pair","size":2}'}}
  from: ["@in"]
  to: ["@out"]
  secrets: {"@unused": x}
  input: [{value: x}]
  config:
    init:
      - {call: schemas.by-id, id: 1, err: unavailable, says: init}
    calls:
      - {call: schemas.get-destinations, ok: {topics: ["@out"], records: []}}
      - {call: schemas.get-version, subject: "@in-value", ok: {number: 1}}
      - {call: schemas.get-version, subject: "@in-value", number: 1, ok: {number: 1}}
      - {call: schemas.get-version, subject: "@in-value", number: 2, err: not-found, says: version 2}
      - {call: schemas.get-version, subject: "@in-key", err: not-found, says: in-key}
      - {call: schemas.by-id, id: "@in-value", ok: {format: avro, text: '"string"', references: []}}
      - call: schemas.by-id
        id: "@out-value"
        ok: {text: '["null","Pair"]', references: [{name: Pair, text: '{"type":"fixed","name":"Pair","size":2}'}]}
      - {call: schemas.by-id, id: 4000000000, err: not-found, says: "4000000000"}
      - {call: schemas.by-guid, guid: "095d71cf12556b9d5e330ad575b3df5d", ok: {text: '"string"'}}
      - {call: schemas.by-guid, guid: "ffffffffffffffffffffffffffffffff", err: not-found}
      - {call: schemas.by-guid, guid: "ff", err: not-found, says: 16 bytes}
      - {call: schemas.contains, subject: "@in-value", id: "@in-value", ok: true}
      - {call: schemas.contains, subject: "@in-value", id: "@out-value", ok: false}
  state: running

- name: a source reads schemas, too
  component: lent
  as: source
  topics: {"@report": 1}
  schemas: {"@report": {format: json, text: '{"type":"array"}'}}
  to: ["@report"]
  files: {unused: x}
  secrets: {"@unused": x}
  config:
    calls:
      - {call: schemas.get-destinations, ok: {topics: ["@report"], records: []}}
      - {call: schemas.by-id, id: "@report-value", ok: {format: json, text: '{"type":"array"}'}}
