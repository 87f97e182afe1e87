//! Uses one answer for equal requests: while it is on its way, and for a time after that.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use http::StatusCode;
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::Instant;

use super::{Answer, Digest, Outcome, size_of_answer};

const BYTES_MAX: usize = 32 * 1024 * 1024;

pub(super) struct Cache {
    lifetime: Duration,
    entries: Mutex<Entries>,
}

#[derive(Default)]
struct Entries {
    answers: HashMap<Digest, Answer>,
    /// The oldest answer is the first.
    ages: VecDeque<(Instant, Digest)>,
    bytes: usize,
    awaited: HashMap<Digest, Weak<OnceCell<Outcome>>>,
}

impl Cache {
    pub(super) fn new(lifetime: Duration) -> Self {
        Self { lifetime, entries: Mutex::default() }
    }

    /// Runs `send` only if no equal request has an answer or waits for one.
    pub(super) async fn get_or(&self, request: Digest, send: impl Future<Output = Outcome>) -> Outcome {
        let awaited = {
            let mut entries = self.entries.lock();
            entries.evict(self.lifetime);
            if let Some(answer) = entries.answers.get(&request) {
                return Ok(Arc::clone(answer));
            }
            entries.awaited(request)
        };
        let sent = async {
            let outcome = send.await;
            let mut entries = self.entries.lock();
            entries.awaited.remove(&request);
            if let Ok(answer) = &outcome
                && (answer.status().is_success() || answer.status() == StatusCode::NOT_FOUND)
            {
                entries.bytes += size_of_answer(answer);
                entries.answers.insert(request, Arc::clone(answer));
                entries.ages.push_back((Instant::now(), request));
                entries.evict(self.lifetime);
            }
            outcome
        };
        awaited.get_or_init(|| sent).await.clone()
    }
}

impl Entries {
    fn awaited(&mut self, request: Digest) -> Arc<OnceCell<Outcome>> {
        // Cancelled calls leave their entries behind.
        if self.awaited.len() == self.awaited.capacity() {
            self.awaited.retain(|_, awaited| awaited.strong_count() > 0);
        }
        let known = self.awaited.entry(request).or_default();
        let awaited = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&awaited);
        awaited
    }

    fn evict(&mut self, lifetime: Duration) {
        while let Some((_, request)) =
            self.ages.pop_front_if(|(at, _)| self.bytes > BYTES_MAX || at.elapsed() >= lifetime)
        {
            self.bytes -= self.answers.remove(&request).as_ref().map_or(0, size_of_answer);
        }
    }
}
