-- The live table with 10,000 customers, and its empty copy.
CREATE TABLE customers (
    id bigint PRIMARY KEY,
    email text NOT NULL,
    balance numeric(12, 2) NOT NULL DEFAULT 0,
    changed timestamptz NOT NULL DEFAULT now()
);
CREATE TABLE customers_copy (LIKE customers INCLUDING ALL);
INSERT INTO customers (id, email) SELECT n, 'customer' || n || '@example.com' FROM generate_series(1, 10000) n;
