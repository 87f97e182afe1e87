//! Tests of how a node uses its configuration. The modules test pipelines on whole nodes in this process.

mod changes;
mod pauses;
mod plugins;
mod resets;
mod shuffles;
mod stage_topics;
mod test_node;

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;

use super::{NodeError, ensure_private};

/// Regression: a host name with a typing error was said to be in use by another process.
#[test]
fn the_error_of_a_listener_fits_its_cause() {
    let error = |kind: io::ErrorKind| {
        let (address, source) = ("host1:9092".to_owned(), io::Error::from(kind));
        NodeError::Bind { address, flag: "--listen", source }.to_string()
    };
    let in_use =
        "can't listen on host1:9092: is another process using it? choose another address with --listen";
    assert_eq!(error(io::ErrorKind::AddrInUse), in_use);
    assert!(error(io::ErrorKind::AddrNotAvailable).contains("an address of this machine"));
}

#[test]
fn compiled_plugins_are_shared_where_nobody_else_can_write() {
    let dir = tempfile::tempdir().unwrap();
    let cache = dir.path().join("shared/compiled");
    ensure_private(&cache).unwrap();
    ensure_private(&cache).unwrap();
    fs::set_permissions(&cache, fs::Permissions::from_mode(0o775)).unwrap();
    assert!(ensure_private(&cache).unwrap_err().to_string().contains("chmod go-w"));
}
