//! The connection to PostgreSQL that its source and its sink share.
