# TCP, and the functions for connectors: contract 0.5.

- name: talks to a granted server, and to no other
  component: connecting
  as: source
  topics: {"@report": 1}
  to: ["@report"]
  ports: [PEER]
  # Waiting is not computing.
  limits: {call_timeout_ms: 1000}
  config:
    init:
      - {call: tcp.connect, address: PEER, err: unavailable, says: init}
      - {call: role.is-sink, ok: false}
      - {call: identity.get, ok: {pipeline: conformance, has_cluster: true, has_group: false}}
    calls:
      - {call: tcp.connect, address: SERVER, err: not-granted, says: "grants: {tcp:"}
      - {call: tcp.connect, address: PEER, host: localhost, err: not-granted}
      - {call: tcp.connect, address: PEER, host: "a b", err: invalid}
      - {call: tcp.connect, address: PEER, times: 17, err: invalid}
      - {call: tcp.connect, address: PEER, times: 16, ok: null}
      - {call: tcp.connection.requires-tls, ok: false}
      - {call: tcp.connection.channel-binding, ok: null}
      - {call: tcp.connection.read, max_bytes: 9, timeout_ms: 1200, ok: ""}
      - {call: tcp.connection.read, max_bytes: 0, err: invalid}
      - {call: tcp.connection.write, bytes: "=ab", ok: null}
      - {call: tcp.connection.read, max_bytes: 1, ok: a}
      - {call: tcp.connection.read, max_bytes: 9, ok: b}
      - {call: tcp.connect, address: PEER, ok: null}
      - {call: tcp.connection.write, bytes: "!", ok: null}
      - {call: tcp.connection.read, max_bytes: 9, err: closed}
      - {call: tcp.connection.write, bytes: a, err: closed}
      - {call: consumer.poll, max_records: 1, timeout_ms: 0, err: not-granted, says: for a sink}
  state: finished

- name: sends next to nothing without TLS, if the grant demands it
  component: connecting
  as: source
  topics: {"@report": 1}
  to: ["@report"]
  ports: ["tls://PEER"]
  config:
    calls:
      - {call: tcp.connect, address: PEER, ok: null}
      - {call: tcp.connection.requires-tls, ok: true}
      - {call: tcp.connection.write, bytes: {repeat: "?", times: 41}, err: not-granted, says: demands TLS}
      - {call: tcp.connection.write, bytes: {repeat: "?", times: 40}, ok: null}
      - {call: tcp.connection.write, bytes: "?", err: not-granted}
      - {call: tcp.connection.start-tls, timeout_ms: 50, err: timed-out}
      - {call: tcp.connect, address: PEER, ok: null}
      - {call: tcp.connection.start-tls, err: tls}
      - {call: tcp.connection.read, max_bytes: 1, err: closed}
  state: finished

- name: can't read once it is told to stop, but can say goodbye
  component: connecting
  as: source
  topics: {"@report": 1}
  to: ["@report"]
  ports: [PEER]
  config:
    calls:
      - {call: tcp.connect, address: PEER, ok: null}
      - {call: status.set, text: streaming, bytes: {lag: 7}, ok: null}
    last:
      - {call: tcp.connection.read, max_bytes: 1, err: stopping}
      - {call: tcp.connection.write, bytes: "=a", ok: null}
      - {call: tcp.connect, address: PEER, err: stopping}
  state: running

- name: goes on reading if it has asked for time to finish
  component: connecting
  as: source
  topics: {"@report": 1}
  to: ["@report"]
  ports: [PEER]
  config:
    calls:
      - {call: shutdown.finish-on-stop, milliseconds: 25000, ok: null}
    last:
      - {call: tcp.connect, address: PEER, ok: null}
      - {call: tcp.connection.write, bytes: "=a", ok: null}
      - {call: tcp.connection.read, max_bytes: 1, ok: a}
  state: running

- name: has a progress key, and finishes its transaction when it is told to stop
  component: connecting
  as: sink
  topics: {"@report": 1, "@in": 1}
  from: ["@in"]
  to: ["@report"]
  ports: [PEER]
  input: [{value: x}]
  config:
    init:
      - {call: role.is-sink, ok: true}
      - {call: identity.get, ok: {has_group: true}}
      - {call: progress.key, topic: "@in", partition: 0, err: unavailable}
    calls:
      - {call: consumer.poll, max_records: 1, timeout_ms: 60000, until: 1, ok: [{value: x}]}
      - {call: progress.key, topic: "@in", partition: 0, ok: {digits: 16}}
      - {call: progress.key, topic: "@in", partition: 1, err: not-owned}
      - {call: progress.key, topic: "@in", partition: 4000000000, err: invalid}
      - {call: positions.load, err: unavailable, says: for a source}
      - {call: tcp.connect, address: PEER, ok: null}
    last:
      - {call: tcp.connection.write, bytes: "=a", ok: null}
      - {call: tcp.connection.read, max_bytes: 1, ok: a}
      - {call: consumer.commit, ok: null}
  state: running
  # The key is stored with the offset at which reading began.
  committed: {"@in": 0}
  committed_last: {"@in": 1}

- name: is refused without a grant
  component: connecting
  as: source
  topics: {"@report": 1}
  to: ["@report"]
  refused: imports tcp, which is not granted
