//! Removes the names that a client may not describe from errors and warnings.
//!
//! Pipelines share topics and groups, so a message about one pipeline can name another. The checks that write such
//! messages don't know the client. Their texts are filtered here, on their way out.

use std::collections::HashSet;

use axum::body::{Body, to_bytes};
use axum::http::{StatusCode, header};
use axum::response::Response;
use millstream_api::error::FileProblem;
use millstream_api::stage::Stage;
use millstream_broker::security::Resource;
use serde_json::Value;

use super::failed;
use super::gate::Caller;
use super::parts::AdminParts;
use super::typed::{Encoded, Responds};

const HIDDEN: &str = "(hidden)";
/// Replaces a remedy that names something hidden, because the client could not follow it.
const ASK: &str = "ask an administrator, who sees all pipelines and topics";
/// The fields of answers that have messages, or names of topics between stages.
const TEXT_FIELDS: [&str; 7] =
    ["error", "message", "remark", "remedy", "warnings", "held_back_by", "rewritten"];
/// The texts after which a word is the name of a pipeline.
const BEFORE_PIPELINE: [&str; 7] =
    ["pipeline ", "pipeline \"", "flush ", "delete ", "pause ", "resume ", "reset "];
/// The texts after which a word is a name of any kind. Elsewhere, a word that has only letters is English.
const BEFORE_NAME: [&str; 5] = ["\"", "topic ", "group: ", "write to ", "writes to "];

/// The names that one client may not describe.
#[derive(Debug, Default)]
pub(super) struct HiddenNames {
    pipelines: HashSet<String>,
    /// Stages and other parts.
    parts: HashSet<String>,
    /// Topics and groups.
    resources: HashSet<String>,
}

impl HiddenNames {
    /// Returns None if the client may see all names. `request` is a text that the client has sent.
    pub(super) fn of(node: &AdminParts, caller: &Caller, request: &str) -> Option<Self> {
        if caller.sees(Resource::Cluster) {
            return None;
        }
        let (image, lineage) = (node.broker().metadata().image(), node.pipelines.lineage());
        let mut hidden = Self::default();
        let mut known: HashSet<String> = request.split(is_separator).map(str::to_owned).collect();
        for names in lineage.names() {
            if caller.sees(Resource::Pipeline(names.pipeline)) {
                known.extend(names.resources);
                known.insert(names.part.to_owned());
            } else {
                hidden.pipelines.insert(names.pipeline.to_owned());
                hidden.parts.insert(names.part.to_owned());
                hidden.resources.extend(names.resources);
            }
        }
        hidden.resources.extend(image.topics().map(|topic| topic.name.as_str().to_owned()));
        hidden.resources.retain(|name| !known.contains(name) && !caller.sees(Resource::Topic(name)));
        hidden.parts.retain(|name| !known.contains(name) && !caller.sees(Resource::Topic(name)));
        Some(hidden)
    }

    /// Hides the names in the messages of an answer in JSON. A refusal names only what the client may know.
    pub(super) async fn hide_in_answer<R>(hidden: Option<Self>, answer: impl Responds<R>) -> Encoded<R> {
        Encoded::new(answer).map(|response| Self::hide_in_response(hidden, response)).await
    }

    /// Does the same for a response of any route.
    pub(super) async fn hide_in_response(hidden: Option<Self>, response: Response) -> Response {
        let Some(hidden) = hidden.filter(|_| response.status() != StatusCode::FORBIDDEN) else {
            return response;
        };
        let (mut head, body) = response.into_parts();
        let bytes = match to_bytes(body, usize::MAX).await {
            Ok(bytes) => bytes,
            Err(error) => return failed(StatusCode::INTERNAL_SERVER_ERROR, error),
        };
        let Ok(mut answer) = serde_json::from_slice::<Value>(&bytes) else {
            return Response::from_parts(head, Body::from(bytes));
        };
        hidden.hide_in(&mut answer, "");
        head.headers.remove(header::CONTENT_LENGTH);
        Response::from_parts(head, Body::from(answer.to_string()))
    }

    /// Hides the names in the messages of a value, which belongs to the field `field`.
    fn hide_in(&self, value: &mut Value, field: &str) {
        match value {
            Value::Object(fields) => fields.iter_mut().for_each(|(field, value)| self.hide_in(value, field)),
            Value::Array(values) => values.iter_mut().for_each(|value| self.hide_in(value, field)),
            Value::String(text) if TEXT_FIELDS.contains(&field) => {
                let shown = self.hide(text);
                *text = if field == "remedy" && shown != *text { ASK.to_owned() } else { shown };
            }
            _ => {}
        }
    }

    pub(super) fn hide_in_stage(&self, stage: &mut Stage) {
        for text in stage.warnings.iter_mut().chain(&mut stage.held_back_by) {
            *text = self.hide(text);
        }
    }

    pub(super) fn hide_in_problem(&self, problem: &mut FileProblem) {
        problem.message = self.hide(&problem.message);
        if let Some(remedy) = problem.remedy.as_mut().filter(|remedy| self.hide(remedy) != **remedy) {
            ASK.clone_into(remedy);
        }
    }

    pub(super) fn hide(&self, text: &str) -> String {
        let mut shown = String::with_capacity(text.len());
        for piece in text.split_inclusive(is_separator) {
            let word = piece.trim_end_matches(is_separator);
            let is_hidden = self.is_hidden(word, &shown) || (word == text && self.resources.contains(word));
            shown.push_str(if is_hidden { HIDDEN } else { word });
            shown.push_str(&piece[word.len()..]);
        }
        shown
    }

    fn is_hidden(&self, word: &str, before: &str) -> bool {
        let follows = |texts: &[&str]| texts.iter().any(|text| before.ends_with(text));
        if let Some((pipeline, _)) = word.split_once('/') {
            return self.pipelines.contains(pipeline);
        }
        let is_plain = word.bytes().all(|byte| byte.is_ascii_alphabetic()) || word.parse::<u64>().is_ok();
        let is_name = !is_plain || follows(&BEFORE_NAME);
        // A partition is written as `orders-0`.
        let partition = word.rsplit_once('-').filter(|(_, number)| number.parse::<u32>().is_ok());
        (self.pipelines.contains(word) && (is_name || follows(&BEFORE_PIPELINE)))
            || (self.parts.contains(word) && before.ends_with('"'))
            || (self.resources.contains(word) && is_name && !word.is_empty())
            || partition.is_some_and(|(topic, _)| self.resources.contains(topic))
    }
}

fn is_separator(character: char) -> bool {
    !character.is_ascii_alphanumeric() && !"._-/".contains(character)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn hidden() -> HiddenNames {
        let set = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        HiddenNames {
            pipelines: set(&["bank", "hr.pay"]),
            parts: set(&["count"]),
            resources: set(&["records", "bank.count"]),
        }
    }

    #[test]
    fn names_are_hidden_and_english_words_stay() {
        for (text, expected) in [
            (
                r#"stages "count" of pipeline "bank" and "s""#,
                r#"stages "(hidden)" of pipeline "(hidden)" and "s""#,
            ),
            (r#"by way of pipeline "hr.pay" and "bank""#, r#"by way of pipeline "(hidden)" and "(hidden)""#),
            ("records-3, in which bank/count lags", "(hidden), in which (hidden) lags"),
            ("run `millstream pipeline flush bank` first", "run `millstream pipeline flush (hidden)` first"),
            (
                "`pipeline pause bank`, `pipeline resume bank`",
                "`pipeline pause (hidden)`, `pipeline resume (hidden)`",
            ),
            ("topic records also has records of others", "topic (hidden) also has records of others"),
            ("to count the records of shop/count", "to count the records of shop/count"),
            ("records", "(hidden)"),
        ] {
            assert_eq!(hidden().hide(text), expected);
        }
    }

    #[test]
    fn a_remedy_with_a_hidden_name_is_replaced() {
        let mut answer =
            json!({"problems": [{"file": "bank/p.yaml", "remedy": "write \"group: bank.count\""}]});
        hidden().hide_in(&mut answer, "");
        assert_eq!(answer, json!({"problems": [{"file": "bank/p.yaml", "remedy": ASK}]}));
    }
}
