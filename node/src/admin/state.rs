//! Routes that read the state of stages, from all brokers, and the one that changes the queue of a sink.

use axum::Json;
use axum::http::StatusCode;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use millstream_api::queue::{ORDER_RECORDS_MAX, QueueOrder, QueueOrderOutcome, WAITING_STORE};
use millstream_api::record_json::{RecordKey, RecordValue};
use millstream_api::state::{
    EntryPosition, StageId, StateParameters, StatePlaces, StoreEntry, StorePage, StoreParameters,
};
use millstream_broker::security::Resource;
use millstream_broker::security::acl::Operation;
use millstream_pipelines::{StateEntries, StateScan, StoreId};
use millstream_runtime::state::StateEntry;

use super::extract::{JsonBody, Path, Query};
use super::gate::Caller;
use super::parts::AdminParts;
use super::viewer::NOW;
use super::{Answer, Refused, bad_request, refused, unavailable, unprocessable};

/// Most entries of an answer.
const ENTRIES_MAX: usize = 1000;
const ENTRIES: usize = 100;
const STORE_NAME_BYTES_MAX: usize = 100;

/// The part of the state that a request reads.
#[derive(Debug, PartialEq)]
enum Wanted {
    Key(Vec<u8>),
    Entries { prefix: Vec<u8>, after: Option<EntryPosition>, at_most: usize },
}

pub(super) async fn list(
    node: AdminParts,
    caller: Caller,
    Query(selection): Query<StateParameters>,
) -> Answer<StatePlaces> {
    let stages = stages_of(&node, &caller, &selection)?;
    Ok(Json(node.queries.state_places(stages).await))
}

/// Returns the selected stages that the client may describe, with or without state.
fn stages_of(
    node: &AdminParts,
    caller: &Caller,
    selection: &StateParameters,
) -> Result<Vec<StageId>, Refused> {
    let StateParameters { pipeline, stage } = selection;
    let mut pipelines = pipeline.as_ref().map_or_else(|| node.pipelines.names(), |name| vec![name.clone()]);
    pipelines.retain(|name| caller.sees(Resource::Pipeline(name)));
    let specs = pipelines.iter().filter_map(|name| Some((name, node.pipelines.spec(name)?)));
    let names = specs.flat_map(|(pipeline, spec)| {
        let stages = spec.stages.into_iter();
        stages.map(move |stage| StageId { pipeline: pipeline.clone(), stage: stage.name })
    });
    let stages: Vec<StageId> =
        names.filter(|of| stage.as_ref().is_none_or(|stage| *stage == of.stage)).collect();
    if stages.is_empty() && (pipeline.is_some() || stage.is_some()) {
        let why = "there is no such pipeline or stage: `millstream status` lists all of them";
        return Err(refused(StatusCode::NOT_FOUND, why));
    }
    Ok(stages)
}

pub(super) async fn entries(
    node: AdminParts,
    caller: Caller,
    Path((pipeline, stage, store)): Path<(String, String, String)>,
    Query(parameters): Query<StoreParameters>,
) -> Answer<StorePage> {
    let store = StoreId { of: StageId { pipeline, stage }, store };
    permit(&node, &caller, &store)?;
    let wanted = Wanted::new(parameters)?;
    let _turn = node.permits.state_reads.take(caller.team().as_ref()).await;
    let read = match wanted {
        Wanted::Key(key) => {
            let read = node.queries.state_get(store, key).await;
            check_found(&read)?;
            read
        }
        Wanted::Entries { prefix, after, at_most } => {
            node.queries.state_scan(&StateScan { store, prefix, after, at_most }).await
        }
    };
    Ok(Json(page(read)))
}

pub(super) async fn order_queue(
    node: AdminParts,
    caller: Caller,
    Path((pipeline, stage)): Path<(String, String)>,
    JsonBody(order): JsonBody<QueueOrder>,
) -> Answer<QueueOrderOutcome> {
    let store = StoreId { of: StageId { pipeline, stage }, store: WAITING_STORE.to_owned() };
    permit(&node, &caller, &store)?;
    if order.records.len() > ORDER_RECORDS_MAX {
        return Err(unprocessable(format!("an order has at most {ORDER_RECORDS_MAX} records")));
    }
    Ok(Json(QueueOrderOutcome { accepted: node.queries.order_queue(store.of, order).await }))
}

/// Returns the refusal if there is no such state, or if the client may not read the topics from which it is made.
fn permit(node: &AdminParts, caller: &Caller, store: &StoreId) -> Result<(), Refused> {
    let StoreId { of, store } = store;
    let StageId { pipeline, stage } = of;
    caller.require_named(&[(Operation::Describe, Resource::Pipeline(pipeline))])?;
    let Some(quoted) = node.pipelines.lineage().quoted(pipeline, stage, NOW) else {
        let why =
            format!("pipeline {pipeline:?} has no stage {stage:?}: `millstream status` lists the stages");
        return Err(refused(StatusCode::NOT_FOUND, why));
    };
    let needed: Vec<_> =
        quoted.inputs.iter().map(|topic| (Operation::Read, Resource::Topic(topic))).collect();
    caller.require(&needed)?;
    if !is_store_name(store) {
        let why = format!(
            "a store's name has 1 to {STORE_NAME_BYTES_MAX} letters, digits, `_`, `-` and `.`, not {store:?}"
        );
        return Err(unprocessable(why));
    }
    if node.queries.state_partition_count(of) == 0 {
        let why = format!(
            "stage {pipeline}/{stage} has no state: `millstream state list` shows the stages that do"
        );
        return Err(refused(StatusCode::NOT_FOUND, why));
    }
    Ok(())
}

fn is_store_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
    (1..=STORE_NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// Returns an error if the key was not found, but may be in a partition that could not be read.
fn check_found(read: &StateEntries) -> Result<(), Refused> {
    if !read.entries.is_empty() || read.missing.is_empty() {
        return Ok(());
    }
    let missing = read.missing.iter().map(|of| format!("partition {} ({})", of.partition, of.reason));
    let missing = missing.collect::<Vec<_>>().join(", ");
    let why =
        format!("the key was not found, but it may be in a partition that can't be read now: {missing}");
    Err(unavailable(why))
}

fn page(StateEntries { entries, after, missing }: StateEntries) -> StorePage {
    let shown = |StateEntry { partition, key, value, format, expires_ms }| StoreEntry {
        partition,
        key: RecordKey::new(Some(&key)),
        value: RecordValue::new(Some(&value)),
        format,
        expires_ms,
    };
    StorePage { entries: entries.into_iter().map(shown).collect(), after, missing }
}

impl Wanted {
    fn new(parameters: StoreParameters) -> Result<Self, Refused> {
        let StoreParameters { key, key_base64, prefix, prefix_base64, limit, after } = parameters;
        let key = bytes("key", key, key_base64)?;
        let prefix = bytes("prefix", prefix, prefix_base64)?;
        if let Some(key) = key {
            if prefix.is_some() || limit.is_some() || after.is_some() {
                return Err(bad_request("key can't be combined with other parameters"));
            }
            return Ok(Wanted::Key(key));
        }
        let at_most = limit.unwrap_or(ENTRIES);
        if !(1..=ENTRIES_MAX).contains(&at_most) {
            return Err(bad_request(format!("limit is from 1 to {ENTRIES_MAX}")));
        }
        let after = after.map(|after| serde_json::from_str(&after)).transpose();
        let after = after.map_err(|error| {
            bad_request(format!("after is not the `after` value of an earlier answer: {error}"))
        })?;
        Ok(Wanted::Entries { prefix: prefix.unwrap_or_default(), after, at_most })
    }
}

/// Returns the bytes that one of two parameters gives.
fn bytes(name: &str, text: Option<String>, base64: Option<String>) -> Result<Option<Vec<u8>>, Refused> {
    match (text, base64) {
        (Some(_), Some(_)) => Err(bad_request(format!("{name} and {name}_base64 exclude each other"))),
        (Some(text), None) => Ok(Some(text.into_bytes())),
        (None, Some(base64)) => {
            let bytes = BASE64_STANDARD.decode(base64);
            bytes.map(Some).map_err(|error| bad_request(format!("{name}_base64 is not base64: {error}")))
        }
        (None, None) => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use millstream_api::state::MissingPartition;
    use serde_json::json;

    use super::*;

    fn wanted(query: serde_json::Value) -> Result<Wanted, String> {
        let parameters: StoreParameters = serde_json::from_value(query).map_err(|error| error.to_string())?;
        Wanted::new(parameters).map_err(|Refused(_, why)| why)
    }

    #[test]
    fn parameters_name_a_key_or_a_range() {
        assert_eq!(wanted(json!({"key": "a"})), Ok(Wanted::Key(b"a".to_vec())));
        assert_eq!(wanted(json!({"key_base64": "/w=="})), Ok(Wanted::Key(vec![0xff])));
        let all = Wanted::Entries { prefix: Vec::new(), after: None, at_most: 100 };
        assert_eq!(wanted(json!({})), Ok(all));
        let after = json!({"partition": 3, "key": "YQ=="});
        let next = wanted(json!({"prefix": "a", "limit": 7, "after": after.to_string()}));
        let after = Some(serde_json::from_value(after).unwrap());
        assert_eq!(next, Ok(Wanted::Entries { prefix: b"a".to_vec(), after, at_most: 7 }));
        for wrong in [
            json!({"key": "a", "key_base64": "YQ=="}),
            json!({"key": "a", "limit": 7}),
            json!({"key_base64": "?"}),
            json!({"limit": 0}),
            json!({"limit": 1001}),
            json!({"after": "x"}),
            json!({"colour": "red"}),
        ] {
            assert!(wanted(wrong.clone()).is_err(), "{wrong}");
        }
    }

    #[test]
    fn names_of_stores_are_checked() {
        for name in ["counts", "a.b-c_D", &"a".repeat(100)] {
            assert!(is_store_name(name), "{name}");
        }
        for name in ["", "a/b", "@timer", "ä", &"a".repeat(101)] {
            assert!(!is_store_name(name), "{name}");
        }
    }

    #[test]
    fn a_key_that_may_be_elsewhere_is_not_reported_as_missing() {
        let entry = StateEntry {
            partition: 1,
            key: b"a".to_vec(),
            value: vec![0xff],
            format: 0,
            expires_ms: Some(5),
        };
        let missing = || vec![MissingPartition { partition: 2, reason: "restoring 35 %".to_owned() }];
        let nothing = StateEntries { missing: missing(), ..StateEntries::default() };
        let Refused(status, why) = check_found(&nothing).unwrap_err();
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
        assert!(why.ends_with("partition 2 (restoring 35 %)"), "{why}");
        assert!(check_found(&StateEntries::default()).is_ok());
        let found = StateEntries { entries: vec![entry], missing: missing(), ..StateEntries::default() };
        assert!(check_found(&found).is_ok());
        let expected = json!({
            "entries": [{"partition": 1, "key": "a", "value_base64": "/w==", "expires_ms": 5}],
            "after": null,
            "missing": [{"partition": 2, "reason": "restoring 35 %"}],
        });
        assert_eq!(serde_json::to_value(page(found)).unwrap(), expected);
    }
}
