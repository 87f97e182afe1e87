//! Applies to a replay the permissions of its caller, and of those who write letters.

use std::collections::BTreeSet;
use std::sync::Arc;

use millstream_broker::ids::Principal;
use millstream_broker::run::{HttpCaller, RunningBroker};
use millstream_broker::security::acl::{AclFilter, Operation};
use millstream_broker::security::{REPLAY_LOCK_PRINCIPAL, Resource};
use millstream_dead_letters::access::{Access, client};
use millstream_dead_letters::inputs::{Input, Trust, Writer, inputs_of};
use millstream_pipelines::former_inputs;
use millstream_runtime::pipeline::PipelineSpec;

use crate::admin::Refused;
use crate::admin::gate::{Caller, Login};
use crate::admin::parts::AdminParts;
use crate::admin::team_access::permit_topics;
use crate::ports::HttpCallerConnector;

/// The cluster level from which all brokers read the origins in the metadata of a replay's offsets.
const ORIGINS_LEVEL: i32 = 4;

/// Returns the cluster as a replay of the caller may use it.
pub(super) async fn access_of(node: &AdminParts, caller: &Caller, topic: &str) -> Result<Access, Refused> {
    let connector = caller.connector();
    let mut access = match node.broker.own() {
        Some(broker) => on_broker(Access::of_workers(connector, topic).await?, node, broker, caller, topic),
        None => Access::of_other_kafka(connector, topic).await?,
    };
    let snapshot = node.broker.snapshot();
    for spec in node.pipelines.specs().iter() {
        for input in access.inputs.iter_mut().filter(|input| input.pipeline == spec.name) {
            input.find_old_letters(&snapshot, spec, topic);
        }
    }
    access.statuses = node.queries.stages_and_silent_brokers().await.0;
    Ok(access)
}

/// Adds the broker's own pipelines, and applies its access control entries.
fn on_broker(
    mut access: Access,
    node: &AdminParts,
    broker: &Arc<RunningBroker>,
    caller: &Caller,
    topic: &str,
) -> Access {
    let specs = node.pipelines.specs();
    let authors = authors(broker, caller, topic);
    let of_workers = std::mem::take(&mut access.inputs).into_iter().map(|input| (input, false));
    let former = former_inputs(&node.broker.snapshot(), topic).into_iter().map(Input::from);
    for (mut input, is_applied) in
        inputs_of(&specs, topic).into_iter().chain(former).map(|input| (input, true)).chain(of_workers)
    {
        let may_alter = |user: &Caller| user.may(Operation::Alter, Resource::Pipeline(&input.pipeline));
        let writer = |user: &Caller| {
            // Such a user could as well deploy a plugin that writes these records.
            let is_private = is_applied && !input.sources.is_empty();
            if is_private && may_alter(user) && permit_topics(node, user, &input.pipeline).is_ok() {
                return Some(Writer::Node);
            }
            user.may(Operation::Write, Resource::Topic(&input.topic)).then_some(Writer::Caller)
        };
        input.writer = writer(caller);
        input.is_own = if is_applied { may_alter(caller) } else { input.writer.is_some() };
        let may_read = |user: &Caller| {
            let mut topics = input.sources.iter().chain([&input.topic]);
            topics.any(|topic| user.may(Operation::Read, Resource::Topic(topic)))
        };
        let trust = |author: &Caller| match writer(author) {
            Some(_) => Trust::Full,
            None if may_read(author) => Trust::None,
            None => Trust::IfStored,
        };
        input.trust = authors.iter().map(trust).min().unwrap_or(Trust::Full);
        access.inputs.push(input);
    }
    let is_visible = |spec: &&PipelineSpec| caller.sees(Resource::Pipeline(&spec.name));
    access.specs.extend(specs.iter().filter(is_visible).cloned());
    let trusted = |principal| {
        let trusted = HttpCaller { principal, host: caller.address, is_trusted: true };
        client(Arc::new(HttpCallerConnector { broker: Arc::clone(broker), client: trusted }))
    };
    access.as_node = trusted(caller.kafka_principal());
    access.for_lock = trusted(Principal::new(REPLAY_LOCK_PRINCIPAL));
    access.can_remember_origins = broker.metadata().image().level() >= ORIGINS_LEVEL;
    access
}

/// Returns the users other than administrators who may write to a topic. `User:*` stands for those without an entry.
fn authors(broker: &RunningBroker, caller: &Caller, topic: &str) -> Vec<Caller> {
    let mut named = BTreeSet::from([("User:*".to_owned(), caller.address)]);
    for acl in broker.acls(&AclFilter::EVERYTHING) {
        // The host is an address, a network, or `*`.
        let address =
            acl.rule.host.split('/').next().and_then(|host| host.parse().ok()).unwrap_or(caller.address);
        named.insert((acl.rule.principal, address));
    }
    named
        .into_iter()
        .filter(|(principal, _)| principal.contains(':'))
        .map(|(principal, address)| Caller {
            login: Login::Certificate(Principal::new(&principal)),
            address,
            ..caller.clone()
        })
        .filter(|user| user.may(Operation::Write, Resource::Topic(topic)))
        .filter(|user| !user.is_administrator())
        .collect()
}
