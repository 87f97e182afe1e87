//! The conditions of a search or an export: a key, a text, and a jq condition. A record must meet all of them.

use std::sync::{Arc, Mutex, PoisonError};

use axum::http::StatusCode;
use memchr::memmem::Finder;
use millstream_api::records::{ReadParameters, TopicRecord};
use millstream_pipelines::{Sandbox, SandboxError, SandboxRecord, SandboxSession};
use millstream_record::{Header, Record};
use millstream_runtime::trial::TrialRecord;

use super::select::{Found, Selector, Verdict};
use super::shown::Shown;
use crate::admin::{Refused, refused};

pub(super) struct Conditions {
    key: Option<String>,
    text: Option<Finder<'static>>,
    jq: Option<Mutex<SandboxSession>>,
    topic: Arc<str>,
    shown: Shown,
}

impl Conditions {
    pub(super) async fn new(
        sandbox: &Arc<Sandbox>,
        topic: &str,
        parameters: &ReadParameters,
        shown: Shown,
    ) -> Result<Self, Refused> {
        let jq = match &parameters.jq {
            Some(condition) => Some(Mutex::new(start_jq(sandbox, condition).await?)),
            None => None,
        };
        let text = parameters.text.as_deref().filter(|text| !text.is_empty());
        let text = text.map(|text| Finder::new(text).into_owned());
        Ok(Self { key: parameters.key.clone(), text, jq, topic: topic.into(), shown })
    }

    fn input(&self, found: &Found<'_>) -> SandboxRecord {
        let Found { partition, offset, timestamp, ref record } = *found;
        let header = |header: Header<'_>| {
            (String::from_utf8_lossy(header.key).into_owned(), header.value.map(<[u8]>::to_vec))
        };
        let record = TrialRecord {
            timestamp,
            key: record.key.map(<[u8]>::to_vec),
            value: record.value.map(<[u8]>::to_vec),
            headers: record.headers.clone().map(header).collect(),
        };
        SandboxRecord { topic: Arc::clone(&self.topic), partition, offset, record }
    }

    fn has_key_and_text(&self, record: &Record<'_>) -> bool {
        let has_text = |text: &Finder<'_>| {
            let headers = record.headers.clone().flat_map(|header| [Some(header.key), header.value]);
            [record.value, record.key]
                .into_iter()
                .chain(headers)
                .flatten()
                .any(|bytes| text.find(bytes).is_some())
        };
        self.key.as_ref().is_none_or(|key| record.key == Some(key.as_bytes()))
            && self.text.as_ref().is_none_or(has_text)
    }
}

impl Selector for Conditions {
    type Item = TopicRecord;

    fn judge(&self, records: &[Found<'_>]) -> Result<Vec<Verdict>, Refused> {
        let mut verdicts: Vec<Verdict> =
            records.iter().map(|found| Ok(self.has_key_and_text(&found.record))).collect();
        let Some(jq) = &self.jq else { return Ok(verdicts) };
        let kept: Vec<usize> = (0..records.len()).filter(|at| verdicts[*at] == Ok(true)).collect();
        let inputs = kept.iter().map(|at| self.input(&records[*at])).collect();
        let outcomes = jq.lock().unwrap_or_else(PoisonError::into_inner).run(inputs)?;
        for (at, outcome) in kept.into_iter().zip(outcomes) {
            verdicts[at] = outcome;
        }
        Ok(verdicts)
    }

    fn item(&self, found: &Found<'_>) -> (TopicRecord, usize) {
        self.shown.item(found)
    }
}

async fn start_jq(sandbox: &Arc<Sandbox>, condition: &str) -> Result<SandboxSession, SandboxError> {
    // The line break ends a comment.
    match sandbox.start(&format!("select({condition}\n)")).await {
        // The error of the condition alone quotes only what the user wrote.
        Err(error @ SandboxError::Config(_)) => Err(sandbox.start(condition).await.err().unwrap_or(error)),
        started => started,
    }
}

impl From<SandboxError> for Refused {
    fn from(error: SandboxError) -> Self {
        let status = match error {
            SandboxError::Config(_) | SandboxError::TooSlow => StatusCode::UNPROCESSABLE_ENTITY,
            SandboxError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        refused(status, error)
    }
}
