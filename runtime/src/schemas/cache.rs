//! Recent answers of the registry, for all plugins of a node.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::{Schema, SchemaKey, SubjectVersion};

/// A full cache is emptied. Plugins keep what they have made of a schema, so few of them notice.
const BYTES_MAX: usize = 32 * 1024 * 1024;
/// The size of an entry without its texts.
const ENTRY_BYTES: usize = 256;
/// An answer about a subject is asked for again after this time.
const AGE_MAX: Duration = Duration::from_secs(1);
/// The same for a missing subject. Plugins ask for `TOPIC-key` in each batch, and most topics have none.
const MISSING_AGE_MAX: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Question {
    Schema(SchemaKey),
    /// Without a number, the latest version of the subject.
    Version(String, Option<u32>),
    /// The rule for writes in the settings of a subject.
    Rule(String),
    Subjects {
        id: u32,
        with_deleted: bool,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Answer {
    Nothing,
    Schema(Arc<Schema>),
    Version(SubjectVersion),
    Rule(Option<String>),
    Subjects(Arc<[String]>),
}

/// The moment at which a question was asked.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Moment {
    /// The time of the monotonic clock.
    pub(crate) time: Duration,
    /// The revision of the source.
    pub(crate) revision: u64,
}

#[derive(Default)]
pub(crate) struct Cache(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    answers: HashMap<Question, (Answer, Moment)>,
    bytes: usize,
}

impl Cache {
    /// Returns an answer that still holds. A schema holds until the registry changes: an import can give the id of a
    /// deleted schema to another one. Other answers must also be younger than the instance that asks, which began at
    /// `started`: a stage sees the schemas that were registered with it.
    pub(crate) fn get(&self, question: &Question, now: Moment, started: Duration) -> Option<Answer> {
        let entries = self.0.lock();
        let (answer, asked) = entries.answers.get(question)?;
        let age_max = if *answer == Answer::Nothing { MISSING_AGE_MAX } else { AGE_MAX };
        let is_recent = asked.time >= started && now.time.saturating_sub(asked.time) < age_max;
        let holds = asked.revision == now.revision && (is_recent || matches!(answer, Answer::Schema(_)));
        holds.then(|| answer.clone())
    }

    /// True if the registry has just answered this question. Its revision does not show changes that others have made.
    pub(crate) fn is_recent(&self, question: &Question, now: Moment) -> bool {
        self.0
            .lock()
            .answers
            .get(question)
            .is_some_and(|(_, asked)| now.time.saturating_sub(asked.time) < AGE_MAX)
    }

    /// Keeps an answer, unless it is about an unknown id: the next record may need a newer answer.
    pub(crate) fn put(&self, question: &Question, answer: &Answer, asked: Moment) {
        let mut entries = self.0.lock();
        if let Some((old, _)) = entries.answers.remove(question) {
            entries.bytes -= size(question, &old);
        }
        let bytes = size(question, answer);
        let is_unknown_id = answer.is_empty() && !matches!(question, Question::Version(..));
        if is_unknown_id || bytes > BYTES_MAX {
            return;
        }
        if entries.bytes + bytes > BYTES_MAX {
            *entries = Entries::default();
        }
        entries.bytes += bytes;
        entries.answers.insert(question.clone(), (answer.clone(), asked));
    }
}

impl Answer {
    fn is_empty(&self) -> bool {
        match self {
            Self::Nothing => true,
            Self::Subjects(subjects) => subjects.is_empty(),
            Self::Schema(_) | Self::Version(_) | Self::Rule(_) => false,
        }
    }
}

fn size(question: &Question, answer: &Answer) -> usize {
    let subject = if let Question::Version(subject, _) | Question::Rule(subject) = question {
        subject.len()
    } else {
        0
    };
    let texts = match answer {
        Answer::Nothing | Answer::Version(_) => 0,
        Answer::Rule(rule) => rule.as_ref().map_or(0, String::len),
        Answer::Subjects(subjects) => {
            subjects.iter().map(|subject| size_of::<String>() + subject.len()).sum()
        }
        Answer::Schema(schema) => {
            let references = schema.references.iter().map(|(name, text)| name.len() + text.len());
            schema.text.len() + references.sum::<usize>()
        }
    };
    ENTRY_BYTES + subject + texts
}

#[cfg(test)]
mod tests {
    use super::super::SchemaFormat;
    use super::*;

    fn at(ms: u64, revision: u64) -> Moment {
        Moment { time: Duration::from_millis(ms), revision }
    }

    #[test]
    fn an_answer_about_a_subject_ages() {
        let (cache, latest) = (Cache::default(), Question::Version("s".to_owned(), None));
        cache.put(&latest, &Answer::Version(SubjectVersion { number: 1, id: 7 }), at(100, 5));
        assert!(cache.get(&latest, at(1099, 5), Duration::ZERO).is_some());
        assert!(cache.get(&latest, at(1100, 5), Duration::ZERO).is_none());
        assert!(cache.get(&latest, at(200, 6), Duration::ZERO).is_none());
        assert!(cache.get(&latest, at(200, 5), Duration::from_millis(150)).is_none());
        cache.put(&latest, &Answer::Nothing, at(200, 5));
        assert_eq!(cache.get(&latest, at(299, 5), Duration::ZERO), Some(Answer::Nothing));
        assert_eq!(cache.get(&latest, at(300, 5), Duration::ZERO), None);
    }

    #[test]
    fn an_unknown_id_is_not_kept() {
        let cache = Cache::default();
        cache.put(&Question::Schema(SchemaKey::Id(1)), &Answer::Nothing, at(0, 0));
        cache.put(&Question::Subjects { id: 1, with_deleted: false }, &Answer::Subjects([].into()), at(0, 0));
        let entries = cache.0.lock();
        assert_eq!((entries.answers.len(), entries.bytes), (0, 0));
    }

    #[test]
    fn schemas_stay_until_the_cache_is_full_or_the_registry_changes() {
        let cache = Cache::default();
        let has = |id| cache.get(&Question::Schema(SchemaKey::Id(id)), at(9000, 0), Duration::ZERO).is_some();
        for id in 1..=3 {
            let text = " ".repeat(BYTES_MAX / 3);
            let schema =
                Schema { id, format: SchemaFormat::Avro, text, references: Vec::new(), write_rule: None };
            cache.put(&Question::Schema(SchemaKey::Id(id)), &Answer::Schema(schema.into()), at(0, 0));
            assert_eq!((has(1), has(id)), (id < 3, true));
        }
        assert!(cache.get(&Question::Schema(SchemaKey::Id(3)), at(0, 1), Duration::ZERO).is_none());
    }
}
