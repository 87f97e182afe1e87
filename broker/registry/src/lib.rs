//! The schema registry: subjects, versions and ids in the topic _schemas.
