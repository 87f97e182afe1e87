//! Refuses records that do not match the schema of their topic.
