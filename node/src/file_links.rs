//! Decides which symbolic links plugins may follow. A team that can create links below its prefix must not reach the
//! files of others. A link can change after its pipeline was applied, and the author of a grant is not stored. So a link
//! is followed only if every principal that may grant it may also grant its target.

use std::sync::Arc;

use millstream_broker::run::RunningBroker;
use millstream_broker::security::acl::{
    AclFilter, AclRule, EVERYONE, Operation, PatternFilter, Permission, ResourceType, WILDCARD,
};

/// Returns the check for `Environment::with_link_check`.
pub(super) fn check(broker: &Arc<RunningBroker>) -> impl Fn(&str, &str) -> bool + Send + Sync + use<> {
    let broker = Arc::downgrade(broker);
    move |link: &str, target: &str| {
        let Some(broker) = broker.upgrade() else { return false };
        let (mut of_link, of_target) = (rules(&broker, link), rules(&broker, target));
        // A principal that is denied on one host may grant the link from another.
        of_link.retain(|rule| rule.permission == Permission::Allow || rule.host == WILDCARD);
        let mut principals = of_link.iter().chain(&of_target).map(|rule| &rule.principal);
        principals.all(|principal| !allows(&of_link, principal) || allows(&of_target, principal))
    }
}

/// Returns the rules about reading a file.
fn rules(broker: &RunningBroker, file: &str) -> Vec<AclRule> {
    let filter = AclFilter {
        resource_type: Some(ResourceType::File),
        pattern: PatternFilter::Match,
        name: Some(file.to_owned()),
        ..AclFilter::EVERYTHING
    };
    let rules = broker.acls(&filter).into_iter().map(|acl| acl.rule);
    rules.filter(|rule| matches!(rule.operation, Operation::Read | Operation::All)).collect()
}

fn allows(rules: &[AclRule], principal: &str) -> bool {
    let own = || rules.iter().filter(|rule| rule.principal == principal || rule.principal == EVERYONE);
    own().next().is_some() && own().all(|rule| rule.permission == Permission::Allow)
}
