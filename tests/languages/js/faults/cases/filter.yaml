- name: a crash names the author's line, and leaves no state
  input: [{ key: crash, value: {} }, { key: lateCrash }]
  output: []
  rejected:
    - { index: 0, reason: "plugin.ts:14: TypeError" }
    - { index: 1, reason: "plugin.ts:18: RangeError: too late" }
  state: { seen: {} }

- name: a mistake is named, and writes nothing
  input: [{ key: index }, { key: text }, { key: noReturn }, { key: noAwait }, { key: assign }]
  output: []
  rejected:
    - { index: 0, reason: unknown field "index" }
    - { index: 1, reason: an output is a string }
    - { index: 2, reason: returned undefined }
    - { index: 3, reason: is an await missing }
    - { index: 4, reason: record.value can't be set }

- name: a change that would be lost is named
  input:
    - { key: mask, value: { cards: ["4111"] } }
    - { key: read, value: { cards: ["none"] } }
    - { key: mask, value: { cards: ["4111"] } }
    - { key: maskBytes, value: "4111" }
  output: [{ key: read }]
  rejected:
    - { index: 0, reason: record.json() was changed }
    - { index: 2, reason: record.json() was changed }
    - { index: 3, reason: record.value were changed }

- name: large integers stay exact
  input: [{ key: json, value: '{"id":9007199254740993,"name":"Größe 😀"}' }]
  output: [{ value: '{"id":9007199254740993,"name":"Größe 😀","seen":true}' }]

- name: the globals of the web work
  input:
    - { key: random }
    - { key: clock }
    - { key: url, value: "https://example.com/a/" }
    - { key: decode }
    - { key: clone }
    - { key: digest }
    - { key: hash }
    - { key: hmac, value: "what do ya want for nothing?" }
  output:
    - { key: random }
    - { value: "true" }
    - { value: "https://example.com/b?q=%C3%A4" }
    - { value: "ä\uFFFD" }
    - { value: '"1970-01-01T00:00:00.000Z"' }
    - { value: da39a3ee5e6b4b0d3255bfef95601890afd80709 }
    - { value: d41d8cd98f00b204e9800998ecf8427e }
    - { value: 750c783e6ab0b503eaa86e310a5db738 }

- name: time zones and locales work
  input: [{ key: zone, value: Asia/Tokyo }, { key: zone, value: America/New_York }, { key: number, value: en-US }]
  output: [{ value: "7/1/2026, 19:00:00" }, { value: "7/1/2026, 06:00:00" }, { value: "$1,234.50" }]

- name: reads a data file
  input: [{ key: file, value: greeting.txt }]
  output: [{ value: Grüße }]

- name: says why something can't work
  input:
    [{ key: file, value: other.txt }, { key: process }, { key: number, value: de-DE }, { key: zone, value: Mars/Base }]
  output: []
  rejected:
    - { index: 0, reason: add it to data in plugin.toml }
    - { index: 1, reason: child_process.execSync is not available }
    - { index: 2, reason: lacks the locale de-DE }
    - { index: 3, reason: RangeError }
