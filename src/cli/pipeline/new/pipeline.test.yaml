# The test cases of FILE_NAME: `millstream test FILE_NAME` runs them. Sources and sinks don't run in a test.
- name: adds up the large orders of a customer
  input:
    orders:
      - {value: {customer: ada, amount: 250}}
      - {value: {customer: ada, amount: 5}}
      - {value: {customer: ada, amount: 100}}
  output:
    turnover:
      - {value: {customer: ada, orders: 1, turnover: 250}}
      - {value: {customer: ada, orders: 2, turnover: 350}}
    orders.rejected: []
