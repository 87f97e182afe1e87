//! The registry of the cluster that a command is connected to.

use millstream_codecs::query::Query;
use millstream_codecs::{SchemaLookup, SchemaTexts};
use millstream_formats::SchemaId;
use serde::de::DeserializeOwned;

use super::TIMEOUT;
use super::topic::TopicLookup;
use crate::kafka::connection::Connection;
use crate::terminal::clock::retry_for;
use crate::terminal::output::remark;

pub(super) struct ClusterLookup {
    /// False once the brokers have turned out to know no queries. Then `topic` is read.
    has_queries: bool,
    topic: TopicLookup,
    /// True once the topic of a producer is taken to have no schemas.
    is_taken_as_plain: bool,
}

impl ClusterLookup {
    pub(super) fn new(connection: &Connection) -> Self {
        let topic = TopicLookup::new(connection.clone());
        Self { has_queries: true, topic, is_taken_as_plain: false }
    }

    /// Returns none if the brokers know no queries.
    fn query<T: DeserializeOwned>(&mut self, query: &Query) -> Option<Result<Option<T>, String>> {
        if !self.has_queries {
            return None;
        }
        let ask = || self.topic.connection.requests().ok()?.query(query);
        // The broker may be starting, or the cluster may be electing a leader.
        let answer = retry_for(TIMEOUT, ask, |answer| matches!(answer, Some(Err(_))));
        self.has_queries = answer.is_some();
        answer
    }

    /// Decides by a topic's newest records, on a cluster that does not tell if the topic has a schema.
    fn require_plain(&mut self, topic: &str, why: &str) -> Result<(), String> {
        match self.topic.newest_have_schema_id(topic) {
            Some(true) => return Err(format!("its newest records have a schema id, but {why}")),
            Some(false) => {}
            None => remark(format_args!("sending lines as --raw does, even if {topic} has a schema: {why}")),
        }
        self.is_taken_as_plain = true;
        Ok(())
    }
}

impl SchemaLookup for ClusterLookup {
    fn schema(&mut self, id: SchemaId, fetches: bool) -> Result<Option<SchemaTexts>, String> {
        if fetches {
            let query = match id {
                SchemaId::Number(id) => Query::Id(id),
                SchemaId::Guid(guid) => Query::Guid(guid),
            };
            match self.query(&query) {
                Some(answer) => return answer,
                None => self.topic.catch_up().map_err(|why| why.to_string())?,
            }
        }
        SchemaTexts::find(&self.topic.state, id)
    }

    fn subject_rule(&mut self, subject: &str) -> Result<Option<String>, String> {
        // A broker of an older release lacks only this query.
        let has_queries = self.has_queries;
        let answer = self.query(&Query::Rule(subject.to_owned()));
        self.has_queries = has_queries;
        answer.unwrap_or_else(|| Ok(self.topic.state.subject_rule(subject)))
    }

    fn latest(&mut self, subject: &str) -> Result<Option<u32>, String> {
        if let Some(answer) = self.query(&Query::Latest(subject.to_owned())) {
            return answer;
        }
        if self.is_taken_as_plain {
            return Ok(None);
        }
        if let Err(why) = self.topic.catch_up() {
            let topic = subject.rsplit_once('-').map_or(subject, |(topic, _)| topic);
            return self.require_plain(topic, &why.to_string()).map(|()| None);
        }
        Ok(self.topic.state.latest(subject).map(|version| version.stored.id.cast_unsigned()))
    }
}
