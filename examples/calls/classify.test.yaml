- name: adds the model's answer, and rejects what the model refuses
  set: {API: "https://llm.example.com", MODEL: small}
  secrets: {llm-key: not-a-real-key}
  calls:
    - url: https://llm.example.com/v1/chat/completions
      request_contains: charged twice
      body: {choices: [{message: {role: assistant, content: billing}}]}
    - {url: "*", status: 400}
  input:
    tickets: [{value: {text: I was charged twice}}, {value: {text: ""}}]
  output:
    tickets.classified: [{fields: {category: billing}}]
    tickets.rejected: [{error: answers 400}]
