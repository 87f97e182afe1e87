//! Reads the entries of a store, one answer after the other.

use serde::Deserialize;
use serde_json::Value;

use super::StoreName;
use crate::cli::admin_client::{AdminClient, path_segment};
use crate::cli::failure::Failure;

/// Most entries of an answer.
const PAGE: usize = 1000;

/// An answer of the admin listener.
#[derive(Debug, Deserialize)]
pub(super) struct Page {
    pub(super) entries: Vec<Value>,
    /// The position for the next request, in the node's own format.
    after: Option<Value>,
    pub(super) missing: Vec<Missing>,
}

/// A partition that could not be read.
#[derive(Debug, Deserialize)]
pub(super) struct Missing {
    partition: i32,
    reason: String,
}

pub(super) struct Pages<'a> {
    client: &'a AdminClient,
    store: &'a StoreName,
    /// Query parameters, each with an ampersand behind it.
    parameters: String,
    after: Option<Value>,
    has_more: bool,
    missing: Vec<Missing>,
}

impl<'a> Pages<'a> {
    pub(super) fn new(client: &'a AdminClient, store: &'a StoreName, parameters: String) -> Self {
        Self { client, store, parameters, after: None, has_more: true, missing: Vec::new() }
    }

    /// Returns the next entries, or none if there are no more.
    pub(super) fn read(&mut self, at_most: usize) -> Result<Option<Vec<Value>>, Failure> {
        if !self.has_more {
            return Ok(None);
        }
        let page: Page = self.client.get(&self.path(at_most))?;
        self.has_more = page.after.is_some();
        self.after = page.after;
        self.missing.extend(page.missing);
        Ok(Some(page.entries))
    }

    fn path(&self, at_most: usize) -> String {
        let mut path = format!("{}?{}limit={}", self.store.path(), self.parameters, at_most.min(PAGE));
        if let Some(after) = &self.after {
            path += &format!("&after={}", path_segment(&after.to_string()));
        }
        path
    }

    /// False if all entries were read.
    pub(super) fn has_more(&self) -> bool {
        self.has_more
    }

    /// Returns an error that names the partitions that could not be read, if there are any.
    pub(super) fn check_missing(&self) -> Result<(), Failure> {
        if self.missing.is_empty() {
            return Ok(());
        }
        let (store, missing) = (self.store, describe(&self.missing));
        Err(Failure::Incomplete(format!("{store} was not read completely, try again later: {missing}")))
    }
}

pub(super) fn describe(missing: &[Missing]) -> String {
    let missing = missing.iter().map(|of| format!("partition {}: {}", of.partition, of.reason));
    missing.collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cli::admin_client::AdminConnection;

    #[test]
    fn the_next_request_continues_where_the_answer_ended() {
        let client = AdminClient::new(&AdminConnection { admin: "127.0.0.1:1".to_owned() });
        let store = "p/s/counts".parse().unwrap();
        let mut pages = Pages::new(&client, &store, "prefix=a&".to_owned());
        assert_eq!(pages.path(7), "/v1/pipelines/p/stages/s/state/counts?prefix=a&limit=7");
        pages.after = Some(json!({"partition": 3}));
        assert!(pages.path(5000).ends_with("?prefix=a&limit=1000&after=%7B%22partition%22%3A3%7D"));
    }

    #[test]
    fn unread_partitions_are_an_error() {
        let answer = json!({
            "entries": [], "after": null,
            "missing": [{"partition": 2, "reason": "broker 1: restoring 35 %"}],
        });
        let page: Page = serde_json::from_value(answer).unwrap();
        assert!(page.after.is_none());
        let client = AdminClient::new(&AdminConnection { admin: "127.0.0.1:1".to_owned() });
        let store = "p/s/counts".parse().unwrap();
        let mut pages = Pages::new(&client, &store, String::new());
        assert!(pages.check_missing().is_ok());
        pages.missing = page.missing;
        let failure = pages.check_missing().unwrap_err();
        let expected =
            "p/s/counts was not read completely, try again later: partition 2: broker 1: restoring 35 %";
        assert_eq!((failure.to_string().as_str(), failure.exit_code()), (expected, 1));
    }
}
