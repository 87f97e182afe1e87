//! Sources and sinks: parts of a pipeline with plugins that produce or consume records on their own.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::str::FromStr;

use millstream_base::gather::Gather as _;

use super::super::fields::{Fields, string, strings};
use super::super::node::Node;
use super::super::problem::{Place, Problems};
use super::{
    OnErrorSpec, StageDefinition, check_group, check_name, compression, delivery, entries,
    on_error as on_error_of, plugin_uses, topics_of,
};
use crate::grants::{Grants, RunnerKind};
use crate::limits::PARALLELISM_MAX;
use crate::stage::Delivery;

/// Maximum number of hosts that are granted to one plugin.
const HOSTS_MAX: usize = 64;

/// The remedies for grants of hosts.
struct HostRemedies {
    too_many: &'static str,
    malformed: &'static str,
}

const HTTP: HostRemedies = HostRemedies {
    too_many: "grant the domain: \"https://*.DOMAIN\"",
    malformed: "write \"https://HOST\" or \"https://HOST:PORT\"",
};
const S3: HostRemedies = HostRemedies {
    too_many: "grant a folder above them",
    malformed: "name a folder, like \"s3://lake/raw\"",
};
const TCP: HostRemedies = HostRemedies {
    too_many: "grant the domain: \"*.DOMAIN:PORT\"",
    malformed: "write \"HOST:PORT\", or \"tls://HOST:PORT\" to demand TLS",
};

pub(super) fn runner(
    kind: RunnerKind,
    pipeline: &str,
    name: &str,
    place: Place,
    node: &Node,
    problems: &mut Problems,
) -> Option<StageDefinition> {
    check_name(name, kind.name(), place, problems);
    let what = format!("{} {name:?}", kind.name());
    let mut fields = Fields::of(node, &what, problems)?;
    let plugins = plugin_uses(&mut fields, &what, problems);
    let was = super::renames::was(&mut fields, pipeline, problems);
    let mut reading = super::Reading::default();
    let (from, group, parallelism) = match kind {
        RunnerKind::Source => (Vec::new(), None, None),
        RunnerKind::Sink => {
            let from = topics_of(&mut fields, "from", &what, problems);
            reading.stated = super::planning::kind(&mut fields, "read", problems);
            let group = fields.string("group", problems);
            (from, group, fields.number("parallelism", 1, PARALLELISM_MAX.into(), problems))
        }
    };
    if let Some((group, place)) = &group {
        check_group(group, &what, *place, problems);
    }
    // A sink does not have to write to a topic.
    let to = match (kind, fields.has("to")) {
        (RunnerKind::Sink, false) => Vec::new(),
        _ => topics_of(&mut fields, "to", &what, problems),
    };
    let on_error = if kind == RunnerKind::Sink { fields.take("on_error") } else { None };
    let on_error = on_error.map_or(Some(OnErrorSpec::Stop), |node| on_error_of(node, &what, problems));
    let compression = compression(&mut fields, &what, problems);
    let (queue, start) = match kind {
        RunnerKind::Source => (None, None),
        RunnerKind::Sink => super::queue::read(&mut fields, &what, problems),
    };
    let delivery = match kind {
        RunnerKind::Source => delivery(&mut fields, &what, problems),
        // Parked records are committed together with the offsets behind them.
        RunnerKind::Sink if queue.is_some() => Delivery::ExactlyOnce,
        // A sink's effects outside of Kafka can't be part of a transaction.
        RunnerKind::Sink => Delivery::AtLeastOnce,
    };
    fields.finish(problems);
    if plugins.len() != 1 {
        let remedy = "name one: \"plugin: NAME\"".to_owned();
        problems.error(place, format!("{what} has {} plugins, not one", plugins.len()), Some(remedy));
    }
    let usual_group = || if kind == RunnerKind::Sink { format!("{pipeline}.{name}") } else { String::new() };
    Some(StageDefinition {
        name: name.to_owned(),
        was,
        place,
        runner: Some(kind),
        reading,
        from,
        plugins,
        to,
        group: group.map_or_else(usual_group, |(group, _)| group),
        parallelism: parallelism.and_then(|parallelism| u32::try_from(parallelism).ok()).unwrap_or(1),
        by: Vec::new(),
        keys: serde_json::Value::Null,
        on_error: on_error?,
        compression,
        delivery,
        queue,
        start,
        ..StageDefinition::default()
    })
}

/// Lets a sink that writes each record once commit in transactions if it has dead letters. Each is then written
/// in the commit of its record, so a crash repeats none.
pub(super) fn commit_dead_letters_once(stages: &mut [StageDefinition]) {
    for sink in stages.iter_mut().filter(|stage| stage.runner == Some(RunnerKind::Sink)) {
        let is_exact = sink.descriptions().any(|plugin| plugin.writes_once);
        if is_exact && matches!(sink.on_error, OnErrorSpec::DeadLetter { .. }) {
            sink.delivery = Delivery::ExactlyOnce;
        }
    }
}

/// Reads the resources that a plugin may use in addition to its topics.
pub(super) fn grants(node: &Node, what: &str, problems: &mut Problems) -> Grants {
    let Some(mut fields) = Fields::of(node, &format!("the grants of {what}"), problems) else {
        return Grants::default();
    };
    let secrets =
        fields.take("secrets").map(|node| strings(node, &format!("the secrets of {what}"), problems));
    let secrets: BTreeSet<String> = secrets.into_iter().flatten().map(|(name, _)| name).gather();
    let mut paths = |key: &'static str, kind: &str| -> BTreeMap<_, _> {
        let path = |name: &str, _: Place, node: &Node, problems: &mut Problems| {
            Some((name.to_owned(), string(node, &format!("{kind} {name:?} of {what}"), problems)?))
        };
        entries(fields.take(key), key, problems, path).into_iter().gather()
    };
    let files = paths("files", "file");
    let read = paths("read", "directory");
    let write = paths("write", "directory");
    let http = fields.take("http").map(|node| hosts(node, what, &HTTP, problems)).unwrap_or_default();
    let tcp = fields.take("tcp").map(|node| hosts(node, what, &TCP, problems)).unwrap_or_default();
    let s3 = fields.take("s3").map(|node| hosts(node, what, &S3, problems)).unwrap_or_default();
    let subjects =
        fields.take("subjects").map(|node| strings(node, &format!("a subject of {what}"), problems));
    let subjects = subjects.into_iter().flatten().map(|(name, _)| name).gather();
    fields.finish(problems);
    let grants = Grants { secrets, files, read, write, http, tcp, s3, subjects };
    if let Err(error) = grants.validate() {
        problems.error(node.place, format!("the grants of {what}: {error}"), None);
    }
    grants
}

fn hosts<Grant: Ord + FromStr<Err: Display>>(
    node: &Node,
    what: &str,
    remedies: &HostRemedies,
    problems: &mut Problems,
) -> BTreeSet<Grant> {
    let texts = strings(node, &format!("a host of {what}"), problems);
    if texts.len() > HOSTS_MAX {
        let message = format!("{what} is granted {} hosts: {HOSTS_MAX} at most", texts.len());
        problems.error(node.place, message, Some(remedies.too_many.to_owned()));
        return BTreeSet::new();
    }
    let mut hosts = BTreeSet::new();
    for (text, place) in texts {
        match text.parse::<Grant>() {
            Ok(host) => _ = hosts.insert(host),
            Err(error) => {
                let remedy = remedies.malformed.to_owned();
                problems.error(place, format!("the grants of {what}: {error}"), Some(remedy));
            }
        }
    }
    hosts
}
