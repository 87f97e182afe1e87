- name: adds the customer, or null
  set: {API: "https://crm.example.com"}
  calls:
    - {url: "https://crm.example.com/customers/7", body: {name: Ada}}
    - {url: "*", status: 404}
  input:
    orders: [{value: {customer_id: 7}}, {value: {customer_id: 8}}]
  output:
    orders.enriched:
      - value: {customer_id: 7, customer: {name: Ada}}
      - value: {customer_id: 8, customer: null}
