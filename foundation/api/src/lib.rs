//! The routes, requests and responses of the admin listener. The node and the command line share these types, and the
//! OpenAPI document is derived from them. [`route`] has the table of the routes.
//!
//! Brokers and clients of different releases talk to each other. So a response may lack fields, which then have their
//! defaults, and it may have unknown ones. Doc comments of types and fields become descriptions in the document.
//!
//! The runtime and the broker report their status in these types, and the broker stores access control entries in them.
//! This crate has no I/O.

pub mod acls;
pub mod backups;
pub mod base64_bytes;
pub mod builds;
pub mod cluster;
pub mod connections;
pub mod dead_letters;
pub mod demo;
pub mod diff;
pub mod error;
pub mod explain;
pub mod graph;
pub mod groups;
pub mod history;
pub mod limits;
pub mod logs;
pub mod openapi;
pub mod pipelines;
pub mod plan;
pub mod plugins;
pub mod position;
pub mod queue;
pub mod record_json;
pub mod records;
pub mod request;
pub mod route;
pub mod session;
pub mod sql;
pub mod stage;
pub mod state;
pub mod status;
pub mod tap;
pub mod timestamp;
pub mod topics;
pub mod trial;
pub mod users;

/// Returns the name that a variant without fields has in JSON.
pub fn name_of(variant: impl serde::Serialize) -> String {
    match serde_json::to_value(variant) {
        Ok(serde_json::Value::String(name)) => name,
        other => unreachable!("{other:?} is not the name of a variant"),
    }
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}
