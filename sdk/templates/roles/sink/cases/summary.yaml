# Run by `millstream plugin test`. A sink is told to stop when it has committed all of the input.
- name: sums up each record, and acknowledges it
  config: {at_most: 10}
  input: [{key: k, value: a}, {key: k, value: null}, {key: k, value: Größe}]
  output:
    - {key: k, value: {bytes: 1, attempt: 1}}
    - {key: k, value: {bytes: 0, attempt: 1}}
    - {key: k, value: {bytes: 7, attempt: 1}}
  committed: 3

- name: refuses a configuration that says too little
  config: {}
  input: []
  output: []
  end: {failed: at_most}
