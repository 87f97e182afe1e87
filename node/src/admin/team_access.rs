//! Checks whether a client may give a pipeline what it uses: topics and groups, subjects, secrets, files and hosts, and the state
//! of earlier stages. A client with ALTER on the cluster needs only the permissions on topics and groups.

use millstream_broker::security::Resource;
use millstream_broker::security::acl::{AclFilter, Operation, Permission, ResourceType};
use millstream_runtime::batch::Position;
use millstream_runtime::grants::{Access, Grants, TcpGrant};
use millstream_runtime::pipeline::PipelineSpec;

use super::Refused;
use super::gate::Caller;
use super::parts::AdminParts;
use super::pipeline_access::{subjects_declared_by, subjects_read_by, used_by};

/// Returns the refusal if the client may not have a file checked. The check starts the plugins with their grants, and
/// its problems tell about topics.
pub(super) fn permit_check(
    node: &AdminParts,
    caller: &Caller,
    file: &str,
    text: &str,
) -> Result<(), Refused> {
    let spec = (!caller.is_administrator()).then(|| node.pipelines.spec_of(file, text)).flatten();
    spec.map_or(Ok(()), |spec| permit_file(node, caller, &spec))
}

/// Returns the refusal if the client may not apply the file of this pipeline.
pub(super) fn permit_file(node: &AdminParts, caller: &Caller, spec: &PipelineSpec) -> Result<(), Refused> {
    let broker = &node.broker;
    caller.require_named(&[(Operation::Alter, Resource::Pipeline(&spec.name))])?;
    // These come first: the groups of a renamed stage have the name of the pipeline that it comes from.
    let inherited = node.pipelines.lineage().inheritance(spec);
    let owners = inherited.pipelines.iter().map(|name| (Operation::Alter, Resource::Pipeline(name)));
    caller.require(&owners.collect::<Vec<_>>()).map_err(because_of_inheritance)?;

    // The file may not name these topics, so the refusal names only those that the client sees.
    let origins = spec.stages.iter().filter(|stage| stage.is_check()).flat_map(|stage| &stage.from);
    let origins: Vec<_> = origins.map(|(topic, _)| (Operation::Read, Resource::Topic(topic))).collect();
    caller.require(&origins).map_err(because_of_check)?;

    let (snapshot, is_administrator) = (broker.snapshot(), caller.is_administrator());
    // The check of a file tells whether a topic exists, and the values of the keys that the file sets.
    let may_know = |topic: &str| {
        let has_config =
            spec.topics.iter().any(|defined| defined.name == topic && !defined.config.is_empty());
        caller.sees(Resource::Topic(topic))
            && (!has_config || caller.may(Operation::DescribeConfigs, Resource::Topic(topic)))
    };
    let mut needed = used_by(spec, |topic| {
        snapshot.partition_count(topic).is_some() && (is_administrator || may_know(topic))
    });
    if !is_administrator {
        needed.extend(inlines_of(spec));
    }
    caller.require_named(&needed)?;
    caller.require_named(&subjects_declared_by(spec))?;
    permit_subjects(node, caller, subjects_read_by(spec))?;
    // A query gets its decoders only when it is planned, and the planner's errors name the fields of a schema.
    permit_subjects(node, caller, spec.sql_inputs().into_iter().map(|topic| format!("{topic}-value")))?;
    let mut grants = spec.plugins.iter().map(|plugin| &plugin.grants);
    grants.try_for_each(|grants| permit_grants(node, caller, grants))?;

    let former = inherited.former_inputs.iter().filter(|_| !is_administrator);
    let origins =
        inherited.topics.iter().chain(former).map(|topic| (Operation::Read, Resource::Topic(topic)));
    caller.require(&origins.collect::<Vec<_>>()).map_err(because_of_inheritance)?;
    let orphans = inherited.orphans.iter().filter(|_| !is_administrator);
    let orphans: Vec<_> = orphans.map(|topic| (Operation::Read, Resource::Topic(topic))).collect();
    caller.require_named(&orphans).map_err(because_of_inheritance)
}

/// Returns the refusal if the client lacks a permission that an applied pipeline uses. The handler reports it if there
/// is no such pipeline.
pub(super) fn permit_topics(node: &AdminParts, caller: &Caller, pipeline: &str) -> Result<(), Refused> {
    let (broker, lineage) = (&node.broker, node.pipelines.lineage());
    let Some(spec) = lineage.spec(pipeline) else { return Ok(()) };
    let snapshot = broker.snapshot();
    let former = lineage.inheritance(spec).former_inputs;
    let mut needed = used_by(spec, |topic| snapshot.partition_count(topic).is_some());
    if !caller.is_administrator() {
        needed.extend(inlines_of(spec));
        needed.extend(former.iter().map(|topic| (Operation::Read, Resource::Topic(topic))));
    }
    caller.require(&needed)?;
    let subjects: Vec<String> = subjects_read_by(spec).collect();
    let needed: Vec<_> = subjects.iter().map(|name| (Operation::Read, Resource::Subject(name))).collect();
    caller.require(&needed)
}

/// Returns the refusal if the client may not let a plugin use these secrets, files, directories and hosts.
pub(super) fn permit_grants(node: &AdminParts, caller: &Caller, grants: &Grants) -> Result<(), Refused> {
    let files: Vec<String> = grants.files.values().map(|path| node.pipelines.file_name(path)).collect();
    let hosts: Vec<String> = grants
        .http
        .iter()
        .map(ToString::to_string)
        .chain(grants.tcp.iter().flat_map(TcpGrant::hosts))
        .chain(folder_names(node, grants))
        .collect();
    let resources = (grants.used_secrets().into_iter().map(|name| Resource::Secret(name)))
        .chain(files.iter().map(|name| Resource::File(name)))
        .chain(hosts.iter().map(|name| Resource::Host(name)));
    let mut needed: Vec<_> = resources.map(|resource| (Operation::Read, resource)).collect();
    let directories = directory_names(node, grants);
    for (access, name) in &directories {
        needed.push((Operation::Read, Resource::File(name)));
        if *access == Access::Write {
            needed.push((Operation::Write, Resource::File(name)));
        }
    }
    caller.require_named(&needed)?;
    permit_subjects(node, caller, grants.subjects.iter().cloned())
}

/// Returns the refusal if the client may not read these subjects. A name that ends with `*` also needs each subject with
/// that beginning that an entry names, itself or through its topic.
fn permit_subjects(
    node: &AdminParts,
    caller: &Caller,
    granted: impl Iterator<Item = String>,
) -> Result<(), Refused> {
    let filter = AclFilter { resource_type: Some(ResourceType::Subject), ..AclFilter::EVERYTHING };
    let of_topics = AclFilter { resource_type: Some(ResourceType::Topic), ..AclFilter::EVERYTHING };
    let (mut names, mut covered) = (Vec::<String>::new(), Vec::<String>::new());
    for name in granted {
        if let Some((prefix, broker)) = name.strip_suffix('*').zip(node.broker.own()) {
            let named = broker.acls(&filter).into_iter().map(|acl| acl.pattern.name);
            // The name itself stands for the topics that a shorter prefix or a wildcard covers.
            let topics =
                broker.acls(&of_topics).into_iter().map(|acl| acl.pattern.name).chain([name.clone()]);
            let inheriting = topics.flat_map(|topic| [format!("{topic}-key"), format!("{topic}-value")]);
            covered.extend(named.chain(inheriting).filter(|named| named.starts_with(prefix)));
        }
        names.push(name);
    }
    let needed: Vec<_> = names.iter().map(|name| (Operation::Read, Resource::Subject(name))).collect();
    caller.require_named(&needed)?;
    let needed: Vec<_> = covered.iter().map(|name| (Operation::Read, Resource::Subject(name))).collect();
    caller.require(&needed)
}

/// Returns the name of each granted directory, and the names below it that an entry denies to somebody: a directory
/// gives access to all its files.
fn directory_names(node: &AdminParts, grants: &Grants) -> Vec<(Access, String)> {
    let mut names = Vec::new();
    for (access, _, path) in grants.directories() {
        let directory = node.pipelines.directory_name(access, path);
        let denied = denied_names(node, ResourceType::File);
        let below = denied.filter(|name| directory == "/" || name.starts_with(&directory));
        names.extend(below.map(|name| (access, name)));
        names.push((access, directory));
    }
    names
}

/// The same for folders in S3.
fn folder_names(node: &AdminParts, grants: &Grants) -> Vec<String> {
    let mut names = Vec::new();
    for folder in grants.s3.iter().map(ToString::to_string) {
        names.extend(denied_names(node, ResourceType::Host).filter(|name| name.starts_with(&folder)));
        names.push(folder);
    }
    names
}

fn denied_names(node: &AdminParts, of_type: ResourceType) -> impl Iterator<Item = String> {
    let filter = AclFilter { resource_type: Some(of_type), ..AclFilter::EVERYTHING };
    // A worker has no entries.
    let acls = node.broker.own().map(|broker| broker.acls(&filter)).unwrap_or_default();
    acls.into_iter().filter(|acl| acl.rule.permission == Permission::Deny).map(|acl| acl.pattern.name)
}

/// Returns the permissions for ingests and views, which affect the other users of their topics. An ingest can change
/// and refuse the records of all producers, and a topic with a view can't be deleted.
fn inlines_of(spec: &PipelineSpec) -> Vec<(Operation, Resource<'_>)> {
    let mut needed = Vec::new();
    for inline in spec.stages.iter().filter(|stage| stage.position != Position::Stream) {
        needed.extend(inline.from.iter().map(|(topic, _)| (Operation::Alter, Resource::Topic(topic))));
        if inline.position == Position::View {
            needed.push((Operation::Create, Resource::Topic(&inline.name)));
        }
    }
    needed
}

fn because_of_check(Refused(status, why): Refused) -> Refused {
    let why = format!(
        "this file counts rows of a compacted topic, and must check there that none changes, so {why}; if each record is \
         an event, write \"read: events\" in the stages that count them"
    );
    Refused(status, why)
}

fn because_of_inheritance(Refused(status, why): Refused) -> Refused {
    let why = format!(
        "a stage of this file would continue with the offsets and state of an earlier one, so {why}; to begin without \
         them, give the stage a new name, and no \"was\""
    );
    Refused(status, why)
}
