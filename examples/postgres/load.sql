-- A script for pgbench: a payment of an old or new customer, and now and then a customer who leaves.
\set id random(1, 12000)
\set cents random(-5000, 9000)
INSERT INTO customers AS old (id, email) VALUES (:id, 'new' || :id || '@example.com')
    ON CONFLICT (id) DO UPDATE SET balance = old.balance + :cents / 100.0, changed = now();
DELETE FROM customers WHERE id = :id + 1 AND :cents % 10 = 0;
