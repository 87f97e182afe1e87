//! Reads the entries of a store, one answer after the other.

use millstream_api::request::{Empty, Request};
use millstream_api::state::{EntryPosition, MissingPartition, StoreEntry, StorePage, StoreParameters};

use super::StoreName;
use crate::admin::client::AdminClient;
use crate::terminal::failure::Failure;

/// Most entries of an answer.
const PAGE: usize = 1000;

pub(super) struct Pages<'a> {
    client: &'a AdminClient,
    store: &'a StoreName,
    parameters: StoreParameters,
    after: Option<EntryPosition>,
    /// False if all entries were read.
    pub(super) has_more: bool,
    missing: Vec<MissingPartition>,
}

impl<'a> Pages<'a> {
    pub(super) fn new(client: &'a AdminClient, store: &'a StoreName, parameters: StoreParameters) -> Self {
        Self { client, store, parameters, after: None, has_more: true, missing: Vec::new() }
    }

    /// Returns the next entries, or none if there are no more.
    pub(super) fn read(&mut self, at_most: usize) -> Result<Option<Vec<StoreEntry>>, Failure> {
        if !self.has_more {
            return Ok(None);
        }
        let page = self.client.call(&self.request(at_most))?;
        self.has_more = page.after.is_some();
        self.after = page.after;
        self.missing.extend(page.missing);
        Ok(Some(page.entries))
    }

    fn request(&self, at_most: usize) -> Request<Empty, Empty, StorePage> {
        let after =
            self.after.as_ref().map(|after| serde_json::to_string(after).expect("a position is JSON"));
        self.store.request(&StoreParameters {
            limit: Some(at_most.min(PAGE)),
            after,
            ..self.parameters.clone()
        })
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

pub(super) fn describe(missing: &[MissingPartition]) -> String {
    let missing = missing.iter().map(|of| format!("partition {}: {}", of.partition, of.reason));
    missing.collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::admin::client::AdminConnection;

    #[test]
    fn the_next_request_continues_where_the_answer_ended() {
        let client = AdminClient::new(&AdminConnection { admin: "127.0.0.1:1".to_owned() });
        let store = "p/s/counts".parse().unwrap();
        let mut pages = Pages::new(
            &client,
            &store,
            StoreParameters { prefix: Some("a".to_owned()), ..StoreParameters::default() },
        );
        assert_eq!(pages.request(7).path, "/v1/pipelines/p/stages/s/state/counts?prefix=a&limit=7");
        pages.after = Some(EntryPosition { partition: 3, key: Vec::new() });
        let after = "%7B%22partition%22%3A3%2C%22key%22%3A%22%22%7D";
        assert!(pages.request(5000).path.ends_with(&format!("?prefix=a&limit=1000&after={after}")));
    }

    #[test]
    fn unread_partitions_are_an_error() {
        let answer = json!({
            "entries": [], "after": null,
            "missing": [{"partition": 2, "reason": "broker 1: restoring 35 %"}],
        });
        let page: StorePage = serde_json::from_value(answer).unwrap();
        assert!(page.after.is_none());
        let client = AdminClient::new(&AdminConnection { admin: "127.0.0.1:1".to_owned() });
        let store = "p/s/counts".parse().unwrap();
        let mut pages = Pages::new(&client, &store, StoreParameters::default());
        assert!(pages.check_missing().is_ok());
        pages.missing = page.missing;
        let failure = pages.check_missing().unwrap_err();
        let expected =
            "p/s/counts was not read completely, try again later: partition 2: broker 1: restoring 35 %";
        assert_eq!((failure.to_string().as_str(), failure.exit_code()), (expected, 1));
    }
}
