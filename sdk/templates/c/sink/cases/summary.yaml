# Run by `millstream plugin test`. A sink is told to stop when it has committed all of the input.
- name: sums up what it polls, and commits it
  config: {at_most: 2}
  input: [{value: a}, {value: bcd}, {value: ef}]
  output:
    - {value: {records: 2, bytes: 4, longest: 3}}
    - {value: {records: 1, bytes: 2, longest: 2}}
  committed: 3

- name: takes a null for nothing
  config: {at_most: 10}
  input: [{value: null}, {value: Größe}]
  output:
    - {value: {records: 2, bytes: 7, longest: 7}}

- name: refuses a configuration that says too little
  config: {}
  input: []
  output: []
  end: {failed: at_most}
