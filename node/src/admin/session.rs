//! The route that tells a client who it is and what it may do, so that the console offers only that.

use axum::Json;
use millstream_api::session::{LoginKind, Permissions, Session};
use millstream_api::status::Status;
use millstream_broker::security::Resource;
use millstream_broker::security::acl::{Operation, ResourceType};

use super::AdminParts;
use super::gate::{Caller, Login};

pub(super) async fn session(node: AdminParts, caller: Caller) -> Json<Session> {
    let login = match caller.login {
        Login::Nobody => return Json(Session { login: LoginKind::Password, ..Session::default() }),
        Login::Open => LoginKind::None,
        Login::Certificate(_) => LoginKind::Certificate,
        Login::Password { .. } | Login::Token { .. } => LoginKind::Password,
    };
    let host = &node.broker;
    let may = Permissions {
        describe_cluster: caller.sees(Resource::Cluster),
        alter_cluster: caller.is_administrator(),
        describe_pipelines: caller.may_on_any(Operation::Describe, ResourceType::Pipeline),
        alter_pipelines: caller.may_on_any(Operation::Alter, ResourceType::Pipeline),
        create_topics: caller.may_on_any(Operation::Create, ResourceType::Topic),
        register_schemas: caller.is_administrator()
            || caller.may_on_any(Operation::Write, ResourceType::Subject)
            || caller.may_on_any(Operation::Write, ResourceType::Topic),
    };
    let Status { node_id, cluster_id, version, .. } = host.status();
    Json(Session {
        login,
        user: caller.principal().map(|principal| principal.name().to_owned()),
        may,
        worker: host.own().is_none(),
        node_id,
        cluster_id,
        version,
        acls_enforced: host.own().is_some_and(|broker| broker.has_authorizer()),
    })
}
