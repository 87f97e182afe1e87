//! The interface of `sdk/wit/0.5/schemas`: the schema registry, for all kinds of plugins.
//!
//! The cache may confirm that an id exists. Only the registry may deny it, after it has caught up within the present
//! call: a record can have an id that was registered a moment ago. So unknown ids cost one catch-up for each batch, and
//! one question for each different id.

use std::collections::HashMap;
use std::hash::BuildHasher as _;
use std::sync::Arc;
use std::time::Duration;

use wasmtime::Result;
use wasmtime::component::{HasSelf, Linker};

use super::error::PluginError;
use super::host::HostState;
use super::store::StoreData;
use crate::batch::InputBatch;
use crate::clock::SharedClock;
use crate::outputs::cut;
use crate::schemas::{
    ANSWER_TIME_MAX, Answer, Moment, Question, SchemaFormat, SchemaKey, SubjectVersion, Unavailable,
    rule_refusal,
};

mod bindings {
    wasmtime::component::bindgen!({
        path: "../sdk/wit/0.5/schemas",
        world: "schema-user",
        imports: { default: async },
    });
}

use bindings::millstream::schemas::schemas::{self, Error};

/// Begins the name of the interface.
pub(crate) const INTERFACES: &str = "millstream:schemas/";

/// The wait for this many answers does not count as the time of a call, and for some more with each record. A plugin that
/// asks in an endless loop still ends.
const FREE_QUESTIONS: usize = 64;
const FREE_QUESTIONS_PER_RECORD: usize = 4;
/// Most answers that a call keeps.
const ANSWERS_MAX: usize = 4096;
const SUBJECT_BYTES_MAX: usize = 4096;
/// A sink, which has no calls, keeps its answers until it polls again, and for this time at most.
const POLL_TIME_MAX: Duration = Duration::from_secs(1);
/// The schemas that a plugin has read are compared with the registry at this interval. If that is slow, the interval is a
/// multiple of its time.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const CHECK_INTERVAL_FACTOR: u32 = 50;
/// The longest wait for a schema that is known already.
const CHECK_TIME_MAX: Duration = Duration::from_secs(2);
/// The time for which a catch-up confirms the schemas of a registry that [delays](crate::schemas::SchemaSource::delays_reuse)
/// the reuse of an id. It must be shorter than that delay.
const CONFIRMED_FOR: Duration = Duration::from_secs(2);

/// The part of an instance that reads schemas.
pub(crate) struct InstanceSchemas {
    clock: SharedClock,
    started: Duration,
    topics: Vec<Arc<str>>,
    /// True once the plugin has asked where its outputs go. It then looks up versions in order to encode with them.
    is_encoder: bool,
    /// None in a source, and in a sink that has not polled lately.
    call: Option<SchemaCall>,
    /// The hashes of the schemas that the plugin has read, by id.
    read: HashMap<u32, u64>,
    /// The last revision of the registry that has confirmed them.
    revision: u64,
    next_check: Duration,
    /// True if that revision lacks one of them. The registry may forget a deleted id, and then reuse it without a delay.
    has_deleted: bool,
}

/// The work on a batch, or on the records of a poll.
#[derive(Default)]
struct SchemaCall {
    /// Set for a poll.
    ends: Option<Duration>,
    has_caught_up: bool,
    /// The answers that the source has given during the call.
    answers: HashMap<Question, Answer>,
    free_questions: usize,
    /// The place of each record's topic; empty if all go to the first topic.
    destinations: Vec<u16>,
    failure: Option<String>,
}

impl InstanceSchemas {
    /// `topics` are those to which the instance's outputs go.
    pub(super) fn new(clock: &SharedClock, topics: Vec<Arc<str>>) -> Self {
        Self {
            clock: Arc::clone(clock),
            started: clock.monotonic(),
            topics,
            is_encoder: false,
            call: None,
            read: HashMap::new(),
            revision: 0,
            next_check: Duration::ZERO,
            has_deleted: false,
        }
    }

    pub(super) fn begin_batch(&mut self, input: &InputBatch) {
        let routed = input.lineage.iter().filter(|_| self.topics.len() > 1);
        let destinations = routed.map(|lineage| lineage.topic.unwrap_or(0)).collect();
        let free_questions = FREE_QUESTIONS + FREE_QUESTIONS_PER_RECORD * input.len();
        self.call = Some(SchemaCall { destinations, free_questions, ..SchemaCall::default() });
    }

    /// Returns an error if the registry has failed during the batch. The plugin's result is not to be trusted then.
    pub(super) fn end_batch(&mut self) -> Result<(), PluginError> {
        let failure = self.call.take().and_then(|call| call.failure);
        failure.map_or(Ok(()), |reason| Err(PluginError::Registry { reason }))
    }

    /// Outdates the answers that a sink got before its present records.
    pub(crate) fn polled(&mut self) {
        self.call =
            Some(SchemaCall { ends: Some(self.clock.monotonic() + POLL_TIME_MAX), ..SchemaCall::default() });
    }
}

pub(crate) fn add_to_linker(linker: &mut Linker<StoreData>) -> Result<()> {
    schemas::add_to_linker::<_, HasSelf<HostState>>(linker, StoreData::host_mut)
}

impl HostState {
    /// True if the plugin must restart, because an import may have given the id of a schema that it has read to another one.
    pub(crate) async fn has_replaced_schema(&mut self) -> bool {
        if self.schemas.read.is_empty() {
            return false;
        }
        if self.confirms_schemas() {
            // The next instance has no schemas, and so waits for the registry.
            return !matches!(
                tokio::time::timeout(CHECK_TIME_MAX, self.are_schemas_current()).await,
                Ok(Ok(true))
            );
        }
        let registry = &self.capabilities.environment.schemas;
        let own = &mut self.schemas;
        let now = Moment { time: own.clock.monotonic(), revision: registry.source.revision() };
        if now.revision == own.revision && now.time < own.next_check {
            return false;
        }
        let mut has_caught_up = now.time < own.next_check;
        let mut is_replaced = false;
        for (id, hash) in &own.read {
            let question = Question::Schema(SchemaKey::Id(*id));
            let answer = match registry.cache.get(&question, now, own.started) {
                Some(answer) if registry.cache.is_recent(&question, now) => answer,
                _ => {
                    let asked = tokio::time::timeout(CHECK_TIME_MAX, registry.ask(&question, has_caught_up));
                    // The plugin keeps working while the registry is away.
                    let Ok(Ok(answer)) = asked.await else { break };
                    has_caught_up = true;
                    registry.cache.put(&question, &answer, now);
                    answer
                }
            };
            if let Answer::Schema(schema) = answer {
                is_replaced |= own.read.hasher().hash_one((&schema.text, &schema.references)) != *hash;
            }
        }
        if !is_replaced {
            let spent = own.clock.monotonic().saturating_sub(now.time);
            if now.time >= own.next_check {
                own.next_check = now.time + CHECK_INTERVAL.max(spent * CHECK_INTERVAL_FACTOR);
            }
            own.revision = now.revision;
        }
        is_replaced
    }

    /// True if no record can meet an outdated schema. Another registry reuses an id at once, so no check could promise that.
    fn confirms_schemas(&self) -> bool {
        self.capabilities.needs_confirmed_schemas
            && self.capabilities.environment.schemas.source.delays_reuse()
    }

    /// True if the schemas that the plugin has read hold for all records that were written before this call.
    async fn are_schemas_current(&mut self) -> Result<bool, Unavailable> {
        let (registry, own) = (&self.capabilities.environment.schemas, &mut self.schemas);
        let age_max = if own.has_deleted { Duration::ZERO } else { CONFIRMED_FOR };
        registry.confirm(own.clock.monotonic(), age_max).await?;
        let revision = registry.source.revision();
        if revision == own.revision {
            return Ok(true);
        }
        let mut has_deleted = false;
        for (id, hash) in &own.read {
            match registry.source.schema(SchemaKey::Id(*id)).await? {
                Some(schema) if own.read.hasher().hash_one((&schema.text, &schema.references)) != *hash => {
                    return Ok(false);
                }
                Some(_) => {}
                None => has_deleted = true,
            }
        }
        (own.revision, own.has_deleted) = (revision, has_deleted);
        Ok(true)
    }

    /// Returns an answer of the cache that is `enough`, or else the answer of the registry.
    async fn answer(
        &mut self,
        question: Question,
        enough: impl Fn(&Answer) -> bool,
    ) -> Result<Answer, Error> {
        if self.limiter.is_starting() {
            return Err(Error::Unavailable("schemas can't be read in `init`".to_owned()));
        }
        let confirms = self.confirms_schemas();
        let (registry, own) = (&self.capabilities.environment.schemas, &mut self.schemas);
        let time = own.clock.monotonic();
        own.call.take_if(|call| call.ends.is_some_and(|ends| ends < time));
        let mut alone = SchemaCall::default();
        let call = own.call.as_mut().unwrap_or(&mut alone);
        if let Some(reason) = &call.failure {
            return Err(Error::Unavailable(reason.clone()));
        }
        let now = Moment { time, revision: registry.source.revision() };
        let cached = || registry.cache.get(&question, now, own.started).filter(enough);
        let doubtful = match call.answers.get(&question).cloned().or_else(cached) {
            // Only the schemas that plugins have read are kept up to date.
            Some(Answer::Schema(old)) if confirms && !own.read.contains_key(&old.id) => None,
            Some(Answer::Schema(old))
                if !own.read.contains_key(&old.id) && !registry.cache.is_recent(&question, now) =>
            {
                Some(Answer::Schema(old))
            }
            Some(answer) => return Ok(answer),
            None => None,
        };
        let time_max = if doubtful.is_some() { CHECK_TIME_MAX } else { ANSWER_TIME_MAX };
        let asked = tokio::time::timeout(time_max, registry.ask(&question, call.has_caught_up));
        let answered = match call.free_questions.checked_sub(1) {
            Some(left) => {
                call.free_questions = left;
                self.ticks.held.excuse(ANSWER_TIME_MAX, asked).await
            }
            None => asked.await,
        };
        let late = || Unavailable(format!("it has not answered within {} s", ANSWER_TIME_MAX.as_secs()));
        match answered.unwrap_or_else(|_| Err(late())) {
            Ok(answer) => {
                call.has_caught_up = true;
                registry.cache.put(&question, &answer, now);
                // The cache has the schemas, which can be large.
                if call.answers.len() < ANSWERS_MAX && !matches!(answer, Answer::Schema(_)) {
                    call.answers.insert(question, answer.clone());
                }
                Ok(answer)
            }
            Err(Unavailable(reason)) => doubtful.ok_or_else(|| {
                let reason = cut(&format!("can't read the schema registry: {reason}"));
                call.failure = Some(reason.clone());
                Error::Unavailable(reason)
            }),
        }
    }

    /// True if a subject that has this id is `wanted`.
    async fn has_subject(
        &mut self,
        id: u32,
        with_deleted: bool,
        wanted: impl Fn(&str) -> bool + Sync,
    ) -> Result<bool, Error> {
        let has =
            |answer: &Answer| matches!(answer, Answer::Subjects(all) if all.iter().any(|one| wanted(one)));
        Ok(has(&self.answer(Question::Subjects { id, with_deleted }, &has).await?))
    }

    async fn schema(&mut self, key: SchemaKey) -> Result<schemas::Schema, Error> {
        let is_restricted = self.capabilities.environment.schemas.source.is_restricted();
        // With access control, the message must not tell whether the schema exists.
        let missing = || match is_restricted {
            true => Error::NotFound(format!(
                "the subjects that the plugin may read have no schema with {key}; to allow more, add \
                 \"grants: {{subjects: [NAME]}}\" to the plugin"
            )),
            false => Error::NotFound(format!("the registry has no schema with {key}")),
        };
        let Answer::Schema(schema) = self.answer(Question::Schema(key), |_| true).await? else {
            return Err(missing());
        };
        if is_restricted {
            let grants = self.capabilities.grants.clone();
            if !self.has_subject(schema.id, true, |subject| grants.has_subject(subject)).await? {
                return Err(missing());
            }
        }
        let hash = self.schemas.read.hasher().hash_one((&schema.text, &schema.references));
        self.schemas.read.entry(schema.id).or_insert(hash);
        let format = match schema.format {
            SchemaFormat::Avro => schemas::Format::Avro,
            SchemaFormat::Protobuf => schemas::Format::Protobuf,
            SchemaFormat::Json => schemas::Format::Json,
        };
        let references = schema.references.iter().cloned();
        let references = references.map(|(name, text)| schemas::Reference { name, text }).collect();
        Ok(schemas::Schema { id: schema.id, format, text: schema.text.clone(), references })
    }

    /// Refuses a version with a rule for writes. The interface has no rules, so every plugin would skip it.
    async fn check_rules(&mut self, subject: String, id: u32) -> Result<(), Error> {
        for question in [Question::Schema(SchemaKey::Id(id)), Question::Rule(subject)] {
            let rule = match self.answer(question, |_| true).await? {
                Answer::Schema(schema) => schema.write_rule.clone(),
                Answer::Rule(rule) => rule,
                _ => None,
            };
            if let Some(rule) = rule {
                return Err(Error::NotGranted(rule_refusal(id, &rule)));
            }
        }
        Ok(())
    }

    fn check_subject(&self, subject: &str) -> Result<(), Error> {
        if subject.is_empty() || subject.len() > SUBJECT_BYTES_MAX {
            return Err(Error::NotFound(format!("the name of a subject has 1 to {SUBJECT_BYTES_MAX} bytes")));
        }
        let capabilities = &self.capabilities;
        if capabilities.environment.schemas.source.is_restricted()
            && !capabilities.grants.has_subject(subject)
        {
            return Err(Error::NotGranted(format!(
                "the pipeline does not grant subject {subject:?}; add \"grants: {{subjects: [{subject:?}]}}\" to the plugin"
            )));
        }
        Ok(())
    }
}

impl schemas::Host for HostState {
    async fn by_id(&mut self, id: u32) -> Result<schemas::Schema, Error> {
        self.schema(SchemaKey::Id(id)).await
    }

    async fn by_guid(&mut self, guid: Vec<u8>) -> Result<schemas::Schema, Error> {
        let guid = guid.try_into().map_err(|_| Error::NotFound("a GUID has 16 bytes".to_owned()))?;
        self.schema(SchemaKey::Guid(guid)).await
    }

    async fn get_version(&mut self, subject: String, number: Option<u32>) -> Result<schemas::Version, Error> {
        self.check_subject(&subject)?;
        match (self.answer(Question::Version(subject.clone(), number), |_| true).await?, number) {
            (Answer::Version(SubjectVersion { number, id }), _) => {
                if self.schemas.is_encoder {
                    self.check_rules(subject, id).await?;
                }
                Ok(schemas::Version { number, id })
            }
            (_, Some(number)) => Err(Error::NotFound(format!("subject {subject:?} has no version {number}"))),
            (_, None) => Err(Error::NotFound(format!("the registry has no subject {subject:?}"))),
        }
    }

    async fn contains(&mut self, subject: String, id: u32) -> Result<bool, Error> {
        self.check_subject(&subject)?;
        self.has_subject(id, false, |other| other == subject).await
    }

    async fn get_destinations(&mut self) -> schemas::Destinations {
        self.schemas.is_encoder = true;
        let InstanceSchemas { topics, call, .. } = &self.schemas;
        schemas::Destinations {
            topics: topics.iter().map(ToString::to_string).collect(),
            records: call.as_ref().map(|call| call.destinations.clone()).unwrap_or_default(),
        }
    }
}
