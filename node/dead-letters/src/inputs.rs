//! Decides where a letter may go. Everybody who may write to a dead letter topic can choose the headers of a letter, so
//! they only select among the inputs of the stages that use or have used this topic.

use std::ops::Range;

use millstream_pipelines::backend::Snapshot;
use millstream_pipelines::dead_letters::{Error, Letter};
use millstream_pipelines::{FormerInput, old_letters};
use millstream_runtime::pipeline::{OnErrorSpec, PipelineSpec, StageDefinition};

/// A topic that a stage, a sink or an ingest with the dead letter topic reads.
#[derive(Debug, Clone, Hash)]
pub struct Input {
    pub pipeline: String,
    /// PIPELINE.STAGE, as in a letter.
    stage: String,
    pub topic: String,
    /// For a repartition topic: the topics that its records come from.
    pub sources: Vec<String>,
    /// True if its records are rows of a table.
    has_rows: bool,
    /// True if its stage remembers each key, and stops at one that comes again.
    checks_inserts: bool,
    /// The one who writes the records; none if the caller may not have them written.
    pub writer: Option<Writer>,
    /// True if the caller may alter the pipeline.
    pub is_own: bool,
    /// The trust in the least trusted user who may write letters.
    pub trust: Trust,
    query: Option<QueryInput>,
    /// Partitions of the dead letter topic, with offsets of letters whose records its stage has read again.
    old_letters: Vec<(i32, Range<i64>)>,
}

/// The input of a query's piece.
#[derive(Debug, Clone, Hash)]
struct QueryInput {
    is_shuffle: bool,
    /// True if another piece reads the topic, too. It has counted the record, or has a letter of its own.
    is_shared: bool,
}

impl QueryInput {
    fn of(specs: &[PipelineSpec], piece: &StageDefinition, topic: &str) -> Option<Self> {
        piece.query()?;
        let pieces = specs.iter().flat_map(|spec| &spec.stages).filter(|stage| stage.piece.is_some());
        Some(Self {
            is_shuffle: piece.shuffle_input().is_some(),
            is_shared: pieces.flat_map(|other| &other.from).filter(|(input, _)| input == topic).count() > 1,
        })
    }

    fn check(&self, error: &Error) -> Result<(), Withheld> {
        if self.is_shuffle || error.is_in_state {
            Err(Withheld::InQuery)
        } else if self.is_shared {
            Err(Withheld::SharedByQueries(error.topic.clone()))
        } else {
            Ok(())
        }
    }
}

impl From<FormerInput> for Input {
    fn from(FormerInput { pipeline, stage, topic }: FormerInput) -> Self {
        Self {
            stage: format!("{pipeline}.{stage}"),
            pipeline,
            topic,
            sources: Vec::new(),
            has_rows: false,
            checks_inserts: false,
            writer: Some(Writer::Caller),
            is_own: true,
            trust: Trust::Full,
            query: None,
            old_letters: Vec::new(),
        }
    }
}

impl Input {
    /// True if this is the repartition topic through which a letter's record has reached its stage.
    pub(super) fn is_shuffle_of(&self, error: &Error) -> bool {
        self.stage == error.stage && self.sources.contains(&error.topic)
    }

    /// Looks up the letters whose records its stage has read again. `spec` is its pipeline.
    pub fn find_old_letters(&mut self, snapshot: &Snapshot, spec: &PipelineSpec, letter_topic: &str) {
        let own = spec.stages.iter().find(|stage| self.stage == format!("{}.{}", spec.name, stage.name));
        let Some(part) = own.and_then(|own| spec.stages.iter().find(|part| part.name == own.name_in_file()))
        else {
            return;
        };
        self.old_letters = old_letters(snapshot, &part.stored_name(&spec.name), letter_topic);
    }
}

/// True if the letter's stage was rebuilt or reset since, and so has read the record again.
pub(super) fn is_outdated(inputs: &[Input], letter: &Letter, error: &Error) -> bool {
    let mut old = reader_of(inputs, error).into_iter().flat_map(|input| &input.old_letters);
    old.any(|(partition, offsets)| letter.partition == *partition && offsets.contains(&letter.offset))
}

/// Returns the input of the stage that has written a letter, or that reads its topic since an edit.
fn reader_of<'a>(inputs: &'a [Input], error: &Error) -> Option<&'a Input> {
    let is_own =
        |input: &&Input| input.stage == error.stage && (error.is_in_state || input.topic == error.topic);
    inputs.iter().find(is_own).or_else(|| named_input(inputs, error))
}

/// How far the letters that a user can write are trusted for an input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Trust {
    /// The user may only read the input, and could repeat any of its records with a copy.
    None,
    /// The user may neither write nor read the input, so a letter that equals its record comes from a stage.
    IfStored,
    /// The user may write to the input anyway.
    Full,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Writer {
    Caller,
    /// Only for the repartition topic of a pipeline that the caller may change.
    Node,
}

/// The place of a letter's record.
pub(super) struct Origin<'a> {
    pub(super) input: &'a Input,
    pub(super) partition: i32,
    pub(super) offset: i64,
}

/// The reason why a letter keeps waiting. It may depend only on the parts of `Letter::origin_id`.
#[derive(Debug, thiserror::Error)]
pub(super) enum Withheld {
    #[error(
        "{0} is not an input of a stage that uses this dead letter topic: if you trust the letter, name its topic with \
         `millstream dlq replay --to`"
    )]
    NoInput(String),
    #[error("it belongs to a pipeline that you may not alter")]
    OtherTeam,
    #[error("you need WRITE on topic {0}")]
    NotWritable(String),
    #[error(
        "users who may not write to {0} can write letters, and the record was never stored, so the letter can't be \
         verified: if you trust it, name its topic with `millstream dlq replay --to`"
    )]
    Unverifiable(String),
    #[error(
        "users who may only read {0} can write letters, and all readers of that topic would get the record again: if \
         you trust the letter, name its topic with `millstream dlq replay --to`"
    )]
    ReadOnly(String),
    #[error(
        "its row may have changed since: write the present row to the table's topic, and dismiss the letter"
    )]
    Row,
    #[error(
        "a stage takes only new keys from topic {0}, and would stop at this one: write the record with a new key, and \
         dismiss the letter"
    )]
    RepeatedKey(String),
    #[error(
        "only its output was rejected, so the stage's state would get the record twice: dismiss the letter, or name another \
         topic with `millstream dlq replay --to`"
    )]
    InState,
    #[error(
        "the query has its row already, and leaves it out while it fails: correct the input or the query, and dismiss \
         the letter"
    )]
    InQuery,
    #[error(
        "queries read topic {0} more than once, and would count the record twice: reset the query; or, if none has \
         counted it, send one letter with `millstream dlq replay --to`"
    )]
    SharedByQueries(String),
}

/// Returns the inputs of the parts with this dead letter topic, for a caller who may do everything.
pub fn inputs_of(specs: &[PipelineSpec], letter_topic: &str) -> Vec<Input> {
    let mut inputs = Vec::new();
    for (spec, stage) in specs.iter().flat_map(|spec| spec.stages.iter().map(move |stage| (spec, stage))) {
        if !matches!(&stage.on_error, OnErrorSpec::DeadLetter { topic, .. } if topic == letter_topic) {
            continue;
        }
        let writers = spec.stages.iter().filter(|writer| writer.repartitions_for(stage));
        let sources: Vec<String> =
            writers.flat_map(|writer| &writer.from).map(|(topic, _)| topic.clone()).collect();
        inputs.extend(stage.from.iter().map(|(topic, _)| Input {
            pipeline: spec.name.clone(),
            stage: format!("{}.{}", spec.name, stage.name),
            topic: topic.clone(),
            sources: sources.clone(),
            has_rows: stage.reads_rows(),
            checks_inserts: spec.stages.iter().any(|reader| reader.takes_only_inserts(topic)),
            writer: Some(Writer::Caller),
            is_own: true,
            trust: Trust::Full,
            query: QueryInput::of(specs, stage, topic),
            old_letters: Vec::new(),
        }));
    }
    inputs
}

/// Returns the input that a letter names. Its stage may have been renamed since.
fn named_input<'a>(inputs: &'a [Input], error: &Error) -> Option<&'a Input> {
    let own = inputs.iter().find(|input| input.stage == error.stage);
    let mut named = inputs.iter().filter(|input| input.topic == error.topic);
    // The output of a timer comes from no topic.
    let of_pipeline = inputs.iter().filter(|input| error.stage.starts_with(&format!("{}.", input.pipeline)));
    let of_timer = own.or_else(|| of_pipeline.max_by_key(|input| input.pipeline.len()));
    named
        .find(|input| own.is_none_or(|own| own.pipeline == input.pipeline))
        .or(of_timer.filter(|_| error.is_in_state || error.is_timer()))
}

/// Fails if the caller's team shares the dead letter topic, and the letter is another team's.
pub(super) fn check_team(inputs: &[Input], error: &Error) -> Result<(), Withheld> {
    let is_foreign = named_input(inputs, error).is_some_and(|input| !input.is_own);
    if is_foreign && inputs.iter().any(|input| input.is_own) { Err(Withheld::OtherTeam) } else { Ok(()) }
}

/// Returns the place that a letter goes back to. A record that has passed a repartition topic returns there: it has that
/// topic's key, and the other readers of its source have had it. A corrected one gets a new key.
pub(super) fn origin_of<'a>(
    inputs: &'a [Input],
    error: &Error,
    is_corrected: bool,
) -> Result<Origin<'a>, Withheld> {
    let input = named_input(inputs, error).ok_or_else(|| Withheld::NoInput(error.topic.clone()))?;
    let repartition =
        inputs.iter().find(|of| !is_corrected && of.is_shuffle_of(error) && of.writer.is_some());
    let origin = match repartition.zip(error.repartitioned) {
        Some((input, (partition, offset))) => Origin { input, partition, offset },
        None => Origin { input, partition: error.partition, offset: error.offset },
    };
    if inputs.iter().any(|of| of.has_rows && of.topic == origin.input.topic) {
        return Err(Withheld::Row);
    }
    if inputs.iter().any(|of| of.checks_inserts && of.topic == origin.input.topic) {
        return Err(Withheld::RepeatedKey(origin.input.topic.clone()));
    }
    if let Some(query) = reader_of(inputs, error).and_then(|input| input.query.as_ref()) {
        query.check(error)?;
    }
    if error.is_in_state {
        return Err(Withheld::InState);
    }
    if origin.input.writer.is_none() {
        return Err(Withheld::NotWritable(origin.input.topic.clone()));
    }
    if origin.input.trust == Trust::None {
        return Err(Withheld::ReadOnly(origin.input.topic.clone()));
    }
    if origin.input.trust == Trust::IfStored && error.offset < 0 {
        return Err(Withheld::Unverifiable(origin.input.topic.clone()));
    }
    Ok(origin)
}
