-- A shop with 500 customers and 5,000 orders, and the empty table for the result.
CREATE TABLE customers (id bigint PRIMARY KEY, country text NOT NULL);
CREATE TABLE orders (id bigint PRIMARY KEY, customer bigint, total numeric(10, 2), status text NOT NULL);
CREATE TABLE revenue (country text PRIMARY KEY, orders bigint NOT NULL, revenue numeric);

INSERT INTO customers SELECT n, (ARRAY['BR', 'DE', 'IN', 'JP', 'US'])[1 + n % 5] FROM generate_series(1, 500) n;
INSERT INTO orders SELECT n, 1 + n % 500, n % 997 / 4.0, 'paid' FROM generate_series(1, 5000) n;
