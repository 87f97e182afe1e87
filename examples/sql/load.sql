-- A script for pgbench: orders are placed, changed, cancelled and deleted, and customers come, move and leave.
\set id random(1, 8000)
\set customer random(1, 600)
\set cents random(100, 50000)
\set country random(1, 7)
\set chance random(1, 100)
\if :chance <= 60
INSERT INTO orders VALUES (:id, :customer, :cents / 100.0, 'paid')
    ON CONFLICT (id) DO UPDATE SET customer = excluded.customer, total = excluded.total, status = 'paid';
\elif :chance <= 75
UPDATE orders SET status = 'cancelled' WHERE id = :id;
\elif :chance <= 85
DELETE FROM orders WHERE id = :id;
\elif :chance <= 98
INSERT INTO customers VALUES (:customer, (ARRAY['BR', 'DE', 'IN', 'JP', 'US', 'KE', 'NZ'])[:country])
    ON CONFLICT (id) DO UPDATE SET country = excluded.country;
\else
DELETE FROM customers WHERE id = :customer;
\endif
