//! Decodes the keys or the values in the shape of one version of their subject, the reader.

use std::collections::BTreeMap;
use std::rc::Rc;

use millstream_formats::{Counting, Decoder, Format, Frame, Mismatch, Resolution, SchemaError, SchemaId};
use millstream_sdk::registry::{self, Version};
use millstream_sdk::{Error, Record, Result};
use record_schemas::{Cache, Part, Subject, halt, unregistered};

use crate::version::Wanted;

/// The most text whose resolutions are kept. Beyond it, they are made again.
const TEXT_BYTES_MAX: usize = 4 << 20;
const TEXT_BYTES_MIN: usize = 2 << 10;

/// The search for a renamed field goes back so many versions, and so much text, to stay within the time of a call.
const HISTORY_MAX: u32 = 20;
const HISTORY_BYTES_MAX: usize = 256 << 10;

/// Parsed schemas, each with the bytes of its texts.
pub(crate) type Schemas = Cache<(Decoder, usize)>;

pub(crate) struct Reader {
    subject: Subject,
    /// False if records are decoded as written while the subject has no schema.
    needs_subject: bool,
    counting: Counting,
    resolver: Resolver,
    resolutions: BTreeMap<Choice, Rc<Prepared>>,
    text_bytes: usize,
    /// Most records have the schemas of the record before.
    last: Option<(Choice, Rc<Prepared>)>,
}

/// The ids of the writer and the reader, and the subject.
type Choice = (SchemaId, Option<u32>, String);

struct Prepared {
    resolution: Resolution,
    /// The schemas, as an error names them.
    named: String,
}

struct Resolver {
    /// The option that chooses the version.
    option: &'static str,
    wanted: Option<Wanted>,
    /// For each subject, the last version up to which no field is renamed.
    checked: BTreeMap<String, Version>,
}

pub(crate) fn parse(
    format: Format,
    text: &str,
    references: &[(String, String)],
) -> Result<(Decoder, usize), SchemaError> {
    let bytes = text.len() + references.iter().map(|(_, text)| text.len()).sum::<usize>();
    Ok((Decoder::parse(format, text, references)?, bytes))
}

impl Reader {
    pub(crate) fn new(
        part: Part,
        subject: Option<String>,
        wanted: Option<Wanted>,
        counting: Counting,
    ) -> Self {
        let option = if part == Part::Key { "key_version" } else { "version" };
        Self {
            needs_subject: wanted.map_or(subject.is_some(), |wanted| wanted != Wanted::Writer),
            subject: Subject::new(part, subject),
            counting,
            resolver: Resolver { option, wanted, checked: BTreeMap::new() },
            resolutions: BTreeMap::new(),
            text_bytes: 0,
            last: None,
        }
    }

    pub(crate) fn has_subject(&mut self, record: &Record<'_>) -> Result<bool> {
        Ok(registry::latest(self.subject.of(record.topic()))?.is_some())
    }

    /// Returns the schema whose shape the last record has got, unless it was decoded as written.
    pub(crate) fn last_schema(&self) -> Option<SchemaId> {
        self.last.as_ref().and_then(|((_, reader, _), _)| reader.map(SchemaId::Number))
    }

    /// Replaces the content of `json`.
    pub(crate) fn decode(
        &mut self,
        record: &Record<'_>,
        frame: Frame<'_>,
        schemas: &mut Schemas,
        json: &mut Vec<u8>,
    ) -> Result {
        let subject = self.subject.of(record.topic());
        let (reader, number) = match self.resolver.wanted {
            None | Some(Wanted::Latest) => (registry::latest(subject)?, None),
            Some(Wanted::Number(number)) => (registry::version(subject, number)?, Some(number)),
            Some(Wanted::Writer) => (None, None),
        };
        if reader.is_none() && self.needs_subject {
            return Err(unregistered(record, subject, number));
        }
        let counting = self.counting;
        match &self.last {
            Some(((writer, id, last_subject), prepared))
                if (*writer, *id) == (frame.id, reader.map(|reader| reader.id))
                    && last_subject == subject =>
            {
                prepared.decode(frame, counting, json)
            }
            _ => self.prepared(record, frame.id, reader, schemas)?.decode(frame, counting, json),
        }
    }

    #[inline(never)]
    fn prepared(
        &mut self,
        record: &Record<'_>,
        writer: SchemaId,
        reader: Option<Version>,
        schemas: &mut Schemas,
    ) -> Result<&Prepared> {
        let subject = self.subject.of(record.topic());
        let choice = (writer, reader.map(|reader| reader.id), subject.to_owned());
        let prepared = match self.resolutions.get(&choice) {
            Some(prepared) => Rc::clone(prepared),
            None => {
                let (prepared, bytes) = self.resolver.prepare(record, subject, reader, writer, schemas)?;
                self.text_bytes += bytes.max(TEXT_BYTES_MIN);
                if self.text_bytes > TEXT_BYTES_MAX {
                    self.resolutions.clear();
                    self.text_bytes = bytes;
                }
                Rc::clone(self.resolutions.entry(choice.clone()).or_insert(prepared.into()))
            }
        };
        Ok(&self.last.insert((choice, prepared)).1)
    }
}

impl Prepared {
    fn decode(&self, frame: Frame<'_>, counting: Counting, json: &mut Vec<u8>) -> Result {
        json.clear();
        let parts = frame.split(self.resolution.format());
        let decoded =
            parts.and_then(|(message, payload)| self.resolution.decode(&message, counting, payload, json));
        decoded.map_err(|error| format!("{error} ({})", self.named).into())
    }
}

impl Resolver {
    /// Also returns the bytes of the schemas' texts.
    fn prepare(
        &mut self,
        record: &Record<'_>,
        subject: &str,
        reader: Option<Version>,
        writer: SchemaId,
        schemas: &mut Schemas,
    ) -> Result<(Prepared, usize)> {
        let (id, (writer, bytes)) = schemas.get(writer).map(|(id, parsed)| (id, parsed.clone()))?;
        let as_written = Prepared { resolution: writer.clone().into(), named: format!("schema {id}") };
        let Some(version) = reader else { return Ok((as_written, bytes)) };
        if self.wanted.is_none() && self.checked.get(subject) != Some(&version) {
            self.check_history(record, subject, version, schemas)?;
            self.checked.insert(subject.to_owned(), version);
        }
        if version.id == id {
            return Ok((as_written, bytes));
        }
        let (reader, reader_bytes) = match schemas.get(SchemaId::Number(version.id)) {
            Ok((_, parsed)) => parsed.clone(),
            Err(Error::Reject(reason)) => {
                let remedy = format!("set `{}` to another version, or to `writer`", self.option);
                return Err(halt(
                    record,
                    format!("version {} of subject {subject}: {reason}; {remedy}", version.number),
                ));
            }
            Err(error) => return Err(error),
        };
        let named = format!("schema {id}, read as version {} of subject {subject}", version.number);
        let mismatch = if self.wanted.is_none() { Mismatch::AsWritten } else { Mismatch::Refuse };
        let resolution = reader.resolve(&writer, mismatch).map_err(|error| format!("{error} ({named})"));
        if let (None, Some((written, read))) =
            (self.wanted, resolution.as_ref().ok().and_then(Resolution::renamed))
        {
            let fact = format!("field {read} of subject {subject} is named {written} in schema {id}");
            return Err(ambiguous(
                record,
                &fact,
                &format!("`{}: {}` for {read}", self.option, version.number),
            ));
        }
        if !matches!(self.wanted, Some(Wanted::Number(_))) && is_newer(subject, id, version)? {
            return Ok((as_written, bytes));
        }
        Ok((Prepared { resolution: resolution?, named }, bytes + reader_bytes))
    }

    /// Fails if a version has renamed a field. The next plugins may know it by either name, and would miss the other.
    fn check_history(
        &self,
        record: &Record<'_>,
        subject: &str,
        latest: Version,
        schemas: &mut Schemas,
    ) -> Result {
        let (mut newer, mut bytes_left) = (None::<(u32, Decoder)>, HISTORY_BYTES_MAX);
        for number in history(latest) {
            let Some(version) = registry::version(subject, number)? else { continue };
            let (older, bytes) = match schemas.get(SchemaId::Number(version.id)) {
                Ok((_, parsed)) => parsed.clone(),
                // No record of this version can be decoded.
                Err(Error::Reject(_)) => continue,
                Err(error) => return Err(error),
            };
            if let Some((next, newer)) = &newer {
                let resolution = newer.resolve(&older, Mismatch::AsWritten).ok();
                if let Some((old, new)) = resolution.as_ref().and_then(Resolution::renamed) {
                    let fact = format!("version {next} of subject {subject} renames field {old} to {new}");
                    let (option, latest) = (self.option, latest.number);
                    let choice = format!(
                        "`{option}: {latest}` for the new name, or `{option}: {number}` for the old one"
                    );
                    return Err(ambiguous(record, &fact, &choice));
                }
                let Some(left) = bytes_left.checked_sub(bytes) else { break };
                bytes_left = left;
            }
            newer = Some((number, older));
        }
        Ok(())
    }
}

fn ambiguous(record: &Record<'_>, fact: &str, choice: &str) -> Error {
    let remedy = format!("in the `config` of builtin:decode, set {choice}");
    let for_sql = "a SQL stage needs a stage with that plugin before it";
    halt(record, format!("{fact}, so a later plugin or consumer could miss it: {remedy}; {for_sql}"))
}

fn history(latest: Version) -> impl Iterator<Item = u32> {
    (latest.number.saturating_sub(HISTORY_MAX).max(1)..=latest.number).rev()
}

/// Returns true if a schema is a newer version than `latest`, which can be out of date for a second. The older version
/// would drop its new fields.
fn is_newer(subject: &str, id: u32, latest: Version) -> Result<bool> {
    for number in history(latest) {
        if registry::version(subject, number)?.is_some_and(|version| version.id == id) {
            return Ok(false);
        }
    }
    let has_seen_all = latest.number <= HISTORY_MAX + 1;
    Ok((has_seen_all || id > latest.id) && registry::contains(subject, id)?)
}
