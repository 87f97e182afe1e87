//! Inserts, upserts and deletes rows in PostgreSQL.
