//! Produces the rows and changes of PostgreSQL tables.
