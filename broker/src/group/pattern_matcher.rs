//! Finds the topics that match the patterns of members, and remembers them.
//!
//! No pattern runs in a coordinator's actor or on a thread for requests. Heartbeats do the work in short slices on a
//! blocking thread, and patterns take turns in the order of their arrival. A heartbeat that can't
//! wait any longer leaves the rest to the next one. After a change of the metadata, only new names are matched.

#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::TopicNames;
use super::pattern::{self, PatternError};
use crate::blocking::blocking;
use crate::clock::{Clock, SharedClock};
use crate::ids::TopicName;

/// The time after which a pattern lets the others take their turns.
const SLICE_TIME: Duration = Duration::from_millis(10);

/// Limit of slices that run at the same time. A pattern runs one at most, so a single slow one delays no other.
const SLICES_MAX: usize = 2;

/// The most that one slice counts. A slice that takes longer may have been interrupted.
const COUNTED_SLICE_TIME_MAX: Duration = Duration::from_millis(100);

/// A pattern that takes longer for the names of one version of the metadata is refused.
const MATCH_TIME_MAX: Duration = Duration::from_secs(5);

/// How long an unused result, or a refusal, is remembered.
const REMEMBER_TIME: Duration = Duration::from_secs(60);

/// Limit of remembered patterns. Beyond it, the one that was not used for longest is forgotten.
const PATTERNS_MAX: usize = 2_048;

/// One version of the names of all topics.
pub(crate) trait TopicList: Send + Sync + 'static {
    fn names(&self) -> impl Iterator<Item = &TopicName>;

    fn contains(&self, name: &str) -> bool;
}

pub(crate) struct PatternMatcher<T> {
    /// The lock is never held across an await.
    patterns: Mutex<HashMap<Arc<str>, Remembered<T>>>,
    turn: Arc<Semaphore>,
    clock: SharedClock,
}

struct Remembered<T> {
    used_at: Duration,
    search: Arc<tokio::sync::Mutex<Search<T>>>,
}

/// The state of one pattern.
struct Search<T> {
    /// The last version that was matched to its end, and the result.
    done: Option<(Arc<T>, TopicNames)>,
    pass: Option<Pass<T>>,
    /// With the time of the refusal.
    refused: Option<(PatternError, Duration)>,
}

/// The way through the names of one version.
struct Pass<T> {
    topics: Arc<T>,
    unmatched: Vec<TopicName>,
    found: BTreeSet<String>,
    time: Duration,
}

impl<T: TopicList> PatternMatcher<T> {
    pub(crate) fn new(clock: SharedClock) -> Self {
        Self { patterns: Mutex::default(), turn: Arc::new(Semaphore::new(SLICES_MAX)), clock }
    }

    /// Returns the names that match `pattern`: the same `Arc` for as long as they are the same. `newest` returns the
    /// newest version of all names. If the future is dropped, the next call continues its work.
    pub(crate) async fn matches(
        &self,
        pattern: &Arc<str>,
        newest: impl Fn() -> Arc<T>,
    ) -> Result<TopicNames, PatternError> {
        pattern::check_length(pattern)?;
        let mut search = self.search(pattern).lock_owned().await;
        let (topics, now) = (newest(), self.clock.monotonic());
        search.refused.take_if(|(_, at)| now.saturating_sub(*at) > REMEMBER_TIME);
        loop {
            match &*search {
                Search { refused: Some((error, _)), .. } => return Err(error.clone()),
                Search { done: Some((of, found)), .. } if Arc::ptr_eq(of, &topics) => {
                    return Ok(Arc::clone(found));
                }
                _ => {}
            }
            let turn = Arc::clone(&self.turn).acquire_owned().await.expect("the semaphore is never closed");
            let (pattern, topics, clock) =
                (Arc::clone(pattern), Arc::clone(&topics), Arc::clone(&self.clock));
            search = blocking(move || {
                let _turn = turn;
                if let Err(error) = search.run_slice(&pattern, topics, &*clock) {
                    search.refused = Some((error, clock.monotonic()));
                }
                search
            })
            .await;
        }
    }

    fn search(&self, pattern: &Arc<str>) -> Arc<tokio::sync::Mutex<Search<T>>> {
        let now = self.clock.monotonic();
        let mut patterns = self.patterns.lock();
        if !patterns.contains_key(pattern) {
            patterns.retain(|_, known| now.saturating_sub(known.used_at) <= REMEMBER_TIME);
            let oldest =
                patterns.iter().min_by_key(|(_, known)| known.used_at).map(|(text, _)| Arc::clone(text));
            if let Some(oldest) = oldest.filter(|_| patterns.len() >= PATTERNS_MAX) {
                patterns.remove(&oldest);
            }
        }
        let known = patterns.entry(Arc::clone(pattern)).or_insert_with(|| Remembered {
            used_at: now,
            search: Arc::new(Search { done: None, pass: None, refused: None }.into()),
        });
        known.used_at = now;
        Arc::clone(&known.search)
    }
}

impl<T: TopicList> Search<T> {
    /// Continues the pass, or begins one through `topics`.
    fn run_slice(&mut self, pattern: &str, topics: Arc<T>, clock: &dyn Clock) -> Result<(), PatternError> {
        let mut pass = self.pass.take().unwrap_or_else(|| self.begin_pass(topics));
        // A compiled pattern takes more memory than most results, so it is not kept. The first pass checks the pattern,
        // even if there are no topics.
        if !pass.unmatched.is_empty() || self.done.is_none() {
            let regex = pattern::compile(pattern)?;
            let (start, mut elapsed) = (clock.monotonic(), Duration::ZERO);
            while elapsed < SLICE_TIME
                && let Some(name) = pass.unmatched.pop()
            {
                if regex.is_match(name.as_str()) {
                    pass.found.insert(name.into());
                }
                elapsed = clock.monotonic().saturating_sub(start);
            }
            pass.time += elapsed.min(COUNTED_SLICE_TIME_MAX);
        }
        if pass.unmatched.is_empty() {
            let same = self.done.take().map(|(_, found)| found).filter(|found| **found == pass.found);
            self.done = Some((pass.topics, same.unwrap_or_else(|| Arc::new(pass.found))));
        } else if pass.time > MATCH_TIME_MAX {
            return Err(PatternError::TooSlow {
                time_max: MATCH_TIME_MAX,
                topics: pass.topics.names().count(),
            });
        } else {
            self.pass = Some(pass);
        }
        Ok(())
    }

    fn begin_pass(&self, topics: Arc<T>) -> Pass<T> {
        let is_new =
            |name: &&TopicName| self.done.as_ref().is_none_or(|(old, _)| !old.contains(name.as_str()));
        let found = self.done.iter().flat_map(|(_, found)| found.iter());
        Pass {
            unmatched: topics.names().filter(is_new).cloned().collect(),
            found: found.filter(|name| topics.contains(name)).cloned().collect(),
            time: Duration::ZERO,
            topics,
        }
    }
}
