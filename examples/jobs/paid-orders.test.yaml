- name: writes each paid order once
  input:
    shop.customer-lines: [{file: shop/customers.jsonl}]
  then:
    - input:
        shop.orders: [{file: shop/orders.jsonl}]
        shop.payments: [{file: shop/payments.jsonl}]
      end: true
      any_order: true
      output:
        shop.paid:
          - fields: {order: 1, customer: Ada, city: London, amount: 19.9}
          - fields: {order: 2, customer: Kenji, city: Kyoto, amount: 1250}
          - fields: {order: 3, customer: "Noor, Ltd.", city: Cairo, amount: 7.5}
