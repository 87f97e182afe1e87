//! `millstream state`: reads what the plugins of stages remember.

mod export;
mod get;
mod list;
mod pages;
pub(super) mod queue;
mod scan;

use std::str::FromStr;

use clap::Subcommand;

use millstream_api::request::{Empty, Request};
use millstream_api::route;
use millstream_api::stage::Stage;
use millstream_api::state::{StateSize, StorePage, StoreParameters, restoring};

use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, human_bytes};

#[derive(Debug, Subcommand)]
pub(crate) enum StateCommand {
    /// Show the value of a key
    Get(get::GetArgs),
    /// Show entries of a store, in the order of their partitions and keys
    Scan(scan::ScanArgs),
    /// Print all entries of a store, each as a JSON object on a line of its own
    Export(export::ExportArgs),
    /// Show the partitions of the state of each stage: their size, and the broker that has them
    List(list::ListArgs),
}

pub(crate) fn run(command: StateCommand, output: &mut Output) -> Result<(), Failure> {
    match command {
        StateCommand::Get(args) => get::run(&args, output),
        StateCommand::Scan(args) => scan::run(&args, output),
        StateCommand::Export(args) => export::run(&args, output),
        StateCommand::List(args) => list::run(&args, output),
    }
}

/// The name of a store, like `orders/count/totals`.
#[derive(Debug, Clone, PartialEq, derive_more::Display)]
#[display("{pipeline}/{stage}/{store}")]
struct StoreName {
    pipeline: String,
    stage: String,
    store: String,
}

impl StoreName {
    fn request(&self, parameters: &StoreParameters) -> Request<Empty, Empty, StorePage> {
        route::ReadStore::request(&self.pipeline, &self.stage, &self.store).query(parameters)
    }
}

impl FromStr for StoreName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let names: Vec<&str> = text.split('/').collect();
        match names[..] {
            [pipeline, stage, store] if !names.contains(&"") => {
                let [pipeline, stage, store] = [pipeline, stage, store].map(str::to_owned);
                Ok(Self { pipeline, stage, store })
            }
            _ => Err("write PIPELINE/STAGE/STORE: `millstream state list` shows pipelines and stages"),
        }
    }
}

/// Returns the values of the two query parameters for bytes that the user has given as text or as base64.
fn text_or_base64(bytes: Option<String>, is_base64: bool) -> (Option<String>, Option<String>) {
    if is_base64 { (None, bytes) } else { (bytes, None) }
}

/// Formats the size of a stage's state in the answer of `GET /v1/status`. Returns none if the stage has no state.
pub(super) fn size_in_status(stage: &Stage) -> Option<String> {
    let StateSize { keys, bytes, restoring: share } = StateSize::of(&stage.state_partitions)?;
    let restoring = share.map_or_else(String::new, |share| format!(", {}", restoring(share)));
    Some(format!("{keys} keys, {}{restoring}", human_bytes(bytes)))
}

#[cfg(test)]
mod tests {
    use millstream_api::state::StoreEntry;
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_store_has_three_names() {
        let store: StoreName = "p/s/counts".parse().unwrap();
        assert_eq!((store.to_string().as_str(), store.store.as_str()), ("p/s/counts", "counts"));
        assert_eq!(store.request(&StoreParameters::default()).path, "/v1/pipelines/p/stages/s/state/counts");
        assert_eq!(
            "p/s/a b".parse::<StoreName>().unwrap().request(&StoreParameters::default()).path,
            "/v1/pipelines/p/stages/s/state/a%20b"
        );
        for wrong in ["", "p", "p/s", "p/s/", "p//x", "p/s/x/y"] {
            assert!(wrong.parse::<StoreName>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn bytes_that_are_not_text_are_shown_as_base64() {
        let entry = json!({"partition": 0, "key_base64": "/w==", "value": "{\"a\": 1}"});
        let entry: StoreEntry = serde_json::from_value(entry).unwrap();
        assert_eq!(
            (entry.key.to_string(), entry.value.to_string()),
            ("base64 /w==".into(), "{\"a\": 1}".into())
        );
        let (key, key_base64) = text_or_base64(Some("/w==".to_owned()), true);
        let request = "p/s/x".parse::<StoreName>().unwrap().request(&StoreParameters {
            key,
            key_base64,
            ..Default::default()
        });
        assert!(request.path.ends_with("/x?key_base64=%2Fw%3D%3D"), "{}", request.path);
    }

    #[test]
    fn the_status_shows_the_size_of_the_state() {
        let partition = |restoring: Value| {
            let (keys, bytes) = (600, 6_150_000);
            json!({"partition": 0, "broker": 1, "keys": keys, "bytes": bytes, "restoring": restoring})
        };
        let shown = |partitions: Value| {
            size_in_status(&serde_json::from_value(json!({ "state_partitions": partitions })).unwrap())
        };
        let complete = shown(json!([partition(Value::Null), partition(Value::Null)]));
        assert_eq!(complete.as_deref(), Some("1200 keys, 12.3 MB"));
        let half = shown(json!([partition(Value::Null), partition(json!(0.5))]));
        assert_eq!(half.as_deref(), Some("1200 keys, 12.3 MB, restoring 75 %"));
        assert_eq!(size_in_status(&Stage::default()), None);
    }
}
