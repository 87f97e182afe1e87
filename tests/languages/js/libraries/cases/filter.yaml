- name: popular libraries work
  input:
    - { key: zod, value: "https://example.com/a" }
    - { key: zod, value: not a URL }
    - { key: lodash, value: order id }
    - { key: date-fns, value: "2026-02-28" }
    - { key: luxon, value: "2026-07-01T10:00:00Z" }
    - { key: uuid, value: python.org }
    - { key: ajv, value: {} }
    - { key: ua-parser-js, value: "Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko/20100101 Firefox/128.0" }
    - { key: papaparse, value: 'a,"b,c"' }
  output:
    - { value: "https://example.com/a" }
    - { value: orderId }
    - { value: "Sunday, 1 March" }
    - { value: "1 July 12:00 +02:00" }
    - { value: 886313e1-3b8a-5372-9b90-0c9aee199e5d }
    - { value: must have required property 'id' }
    - { value: Firefox }
    - { value: "b,c" }
  rejected: [{ index: 1, reason: "plugin.ts:18: ZodError" }]

- name: popular HTTP clients work
  calls:
    - url: "https://llm.example.com/*"
      method: POST
      headers: { content-type: application/json }
      body: { choices: [{ message: { content: hello } }] }
  input:
    - { key: axios, value: "https://llm.example.com/v1" }
    - { key: openai, value: "https://llm.example.com/v1" }
  output: [{ value: hello }, { value: hello }]
