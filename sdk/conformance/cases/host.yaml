# The host calls of every source and sink, grants by name, and the ends of a run. README.md describes the fields.
- name: reads its configuration at any time
  component: source
  as: source
  topics: {"@report": 1}
  to: ["@report"]
  config:
    note: a text
    init: [{call: config.get, ok: {note: a text}}]
    calls: [{call: config.get, ok: {note: a text}}]
  state: finished

- name: logs lines of each level, and what it prints
  component: source
  as: source
  topics: {"@report": 1}
  to: ["@report"]
  config:
    calls:
      - {call: log.log, level: trace, message: at trace, ok: null}
      - {call: log.log, level: debug, message: at debug, ok: null}
      - {call: log.log, level: info, message: at info, ok: null}
      - {call: log.log, level: warn, message: at warn, ok: null}
      - {call: log.log, level: error, message: at error, ok: null}
      - {call: wasi.stdout, ok: null}
      - {call: wasi.stderr, ok: null}
  state: finished
  log:
    - {level: trace, text: at trace}
    - {level: debug, text: at debug}
    - {level: info, text: at info}
    - {level: warn, text: at warn}
    - {level: error, text: at error}
    - {level: info, text: a line on standard output}
    - {level: warn, text: a line on standard error}

- name: waits
  component: source
  as: source
  topics: {"@report": 1}
  to: ["@report"]
  config:
    calls:
      - {call: timers.sleep, milliseconds: 0, ok: null}
      - {call: timers.sleep, milliseconds: 20, ok: null}
      - {call: timers.stopping, ok: false}
  state: finished

- name: counts
  component: source
  as: source
  topics: {"@report": 1}
  to: ["@report"]
  config:
    calls:
      - {call: metrics.counter, name: requests, by: 2, ok: null}
      - {call: metrics.counter, name: requests, by: 3, ok: null}
      - {call: metrics.gauge, name: level, value: -1.5, ok: null}
      - {call: metrics.histogram, name: seconds, value: 0.5, ok: null}
      - {call: metrics.counter, name: "", by: 1, err: invalid}
      - {call: metrics.counter, name: no blanks, by: 1, err: invalid}
      - {call: metrics.counter, name: level, by: 1, err: invalid}
      - {call: metrics.gauge, name: requests, value: 1, err: invalid}
      - {call: metrics.gauge, name: level, value: nan, err: invalid}
      - {call: metrics.histogram, name: seconds, value: nan, err: invalid}
  state: finished
  metrics:
    - 'millstream_plugin_counter_total{pipeline="PIPELINE",plugin="PLUGIN",name="requests"} 5'
    - 'millstream_plugin_gauge{pipeline="PIPELINE",plugin="PLUGIN",name="level"} -1.5'
    - 'millstream_plugin_histogram_count{pipeline="PIPELINE",plugin="PLUGIN",name="seconds"} 1'

- name: reads the files that are granted
  component: lent
  as: source
  topics: {"@report": 1}
  to: ["@report"]
  files: {notes: "one\ntwo\n", empty: ""}
  secrets: {token: "open sesame\n"}
  config:
    init:
      - {call: files.file.size, name: notes, ok: 8}
    calls:
      - {call: files.open, name: notes, ok: 1}
      - {call: files.file.size, name: notes, ok: 8}
      - {call: files.file.read, name: notes, offset: 4, max_bytes: 2, ok: tw}
      - {call: files.file.read, name: notes, offset: 4, max_bytes: 100, ok: "two\n"}
      - {call: files.file.read, name: notes, offset: 8, max_bytes: 100, ok: ""}
      - {call: files.file.read, name: notes, offset: 800, max_bytes: 100, ok: ""}
      - {call: files.file.read, name: empty, offset: 0, max_bytes: 100, ok: ""}
      - {call: files.open, name: others, err: not-granted, says: others}
      - {call: files.open, name: /etc/passwd, err: not-granted}
      - {call: files.open, name: notes, times: 16, ok: 16}
      - {call: files.open, name: notes, times: 17, err: invalid}
      # Those were closed again.
      - {call: files.open, name: notes, times: 16, ok: 16}
  state: finished

- name: knows the secrets that are granted
  component: lent
  as: source
  topics: {"@report": 1}
  to: ["@report"]
  secrets: {token: "open sesame\n"}
  files: {notes: "one\ntwo\n"}
  config:
    init:
      - {call: secrets.secret.reveal, name: token, ok: open sesame}
    calls:
      - {call: secrets.get, name: token, ok: null}
      - {call: secrets.secret.reveal, name: token, ok: open sesame}
      - {call: secrets.secret.reference, name: token, ok: true}
      - {call: secrets.get, name: others, err: not-granted, says: others}
      - {call: log.log, level: info, message: it is open sesame, ok: null}
  state: finished
  log: [{level: info, text: "it is [secret]"}]

- name: has clocks and random numbers of WASI, and nothing of the machine
  component: source
  as: source
  topics: {"@report": 1}
  to: ["@report"]
  config:
    calls:
      - {call: wasi.clocks.wall, ok: true}
      - {call: wasi.clocks.monotonic, ok: true}
      - {call: wasi.random, ok: true}
      - {call: wasi.environment, ok: 0}
      - {call: wasi.arguments, ok: 0}
      - {call: wasi.stdin, ok: 0}
      - {call: wasi.filesystem, ok: refused}
      - {call: wasi.sockets.connect, ok: refused}
      - {call: wasi.sockets.listen, ok: refused}
  state: finished

- name: wants to be run again
  component: source
  as: source
  topics: {"@report": 1}
  to: ["@report"]
  config: {end: {retry: not now}}
  state: waiting
  reason: not now

- name: wants a person to look
  component: source
  as: source
  topics: {"@report": 1}
  to: ["@report"]
  config: {end: {stop: look here}}
  state: failed
  kind: stop
  reason: look here

- name: traps
  component: source
  as: source
  topics: {"@report": 1}
  to: ["@report"]
  config: {end: trap}
  state: failed
  kind: trap
  reason: told to trap

- name: computes for ever
  component: source
  as: source
  topics: {"@report": 1}
  to: ["@report"]
  limits: {call_timeout_ms: 50}
  config: {end: spin}
  state: failed
  kind: timeout

- name: refuses its configuration
  component: source
  as: source
  topics: {"@report": 1}
  to: ["@report"]
  config: {refuse: "`every` is missing"}
  refused: "`every` is missing"

- name: can't have what its place does not give
  component: lent
  as: source
  topics: {"@report": 1}
  to: ["@report"]
  config: {}
  refused: imports secrets, which is not granted

- name: calls a host that is granted
  component: calling
  as: source
  topics: {"@report": 1}
  to: ["@report"]
  hosts: ["http://SERVER"]
  config:
    init: [{call: http.send, method: GET, url: "http://SERVER/", err: unavailable}]
    calls:
      - {call: http.send, method: GET, url: "http://SERVER/a?b=c", ok: {status: 200, body: "", headers: {x-seen: "GET /a?b=c"}}}
      - call: http.send
        method: POST
        url: http://SERVER
        headers: [{name: X-Asked, value: why}]
        body: ping
        ok: {status: 200, body: ping, headers: {x-seen: "POST / why", content-length: "4"}}
      - {call: http.send, method: GET, url: "http://SERVER/404", timeout_ms: 60000, ok: {status: 404, body: ""}}
      - {call: http.send, method: GET, url: "https://SERVER/", err: not-granted}
      - {call: http.send, method: GET, url: "http://other.invalid/", err: not-granted}
      - {call: http.send, method: no method, url: "http://SERVER/", err: invalid}
      - {call: http.send, method: CONNECT, url: "http://SERVER/", err: invalid}
      - {call: http.send, method: GET, url: /a, err: invalid}
      - {call: http.send, method: GET, url: "ftp://SERVER/", err: invalid}
      - {call: http.send, method: GET, url: "http://SERVER/", headers: [{name: no name, value: x}], err: invalid}
      - {call: http.send, method: GET, url: "http://SERVER/", headers: [{name: a, value: "b\r\nc: d"}], err: invalid}
      - {call: http.send, method: GET, url: "http://SERVER/", headers: [{name: Content-Length, value: "0"}], err: invalid}
      - {call: http.send, method: GET, url: "http://SERVER/", headers: [{name: a, value: {repeat: x, times: 65536}}], err: invalid}
      - {call: http.send, method: GET, url: "http://SERVER/large", err: invalid}
      - {call: http.send, method: GET, url: "http://SERVER/silent", timeout_ms: 50, err: unavailable, says: longer than 50 ms}
    last:
      - {call: http.send, method: GET, url: "http://SERVER/", err: stopping}
  state: running

- name: makes calls concurrently
  component: calling
  as: source
  topics: {"@report": 1}
  to: ["@report"]
  hosts: ["http://SERVER"]
  config:
    init:
      - {call: calls.start, method: GET, url: "http://SERVER/", ok: 1}
      - {call: calls.next, err: not-granted, says: init}
    calls:
      - {call: calls.next, ok: null}
      - {call: calls.start, method: GET, url: "http://SERVER/silent", timeout_ms: 600000, ok: 2}
      - {call: calls.start, method: POST, url: "http://SERVER", headers: [{name: Content-Length, value: "1"}], body: ping, ok: 3}
      - {call: calls.next, ok: {call: 3, status: 200, body: ping}}
      - {call: calls.start, method: GET, url: "http://other.invalid/", ok: 4}
      - {call: calls.next, err: not-granted, says: other.invalid}
      - {call: calls.start, method: CONNECT, url: "http://SERVER/", ok: 5}
      - {call: calls.next, err: invalid}
      - {call: calls.start, method: GET, url: "http://SERVER/large", ok: 6}
      - {call: calls.next, err: invalid, says: 4 MiB}
      - {call: calls.start, method: GET, url: "http://SERVER/silent", timeout_ms: 50, ok: 7}
      - {call: calls.next, err: unavailable, says: 50ms}
    last:
      - {call: calls.next, err: stopping}
  state: running
