# Adds the customer to each order, from a REST API.
#
#   millstream apply customers.yaml --set API=https://crm.example.com
pipeline: customers
topics: {orders: {}, orders.enriched: {}, orders.rejected: {}}
plugins:
  customer:
    file: builtin:http
    config:
      url: "${API}/customers/{value.customer_id}"
      as: customer
      missing: keep
    grants: {http: ["${API}"]}
    calls: {concurrency: 64, cache_ms: 10m}
stages:
  enrich: {from: orders, plugin: customer, to: orders.enriched, on_error: {dead_letter: orders.rejected}}
