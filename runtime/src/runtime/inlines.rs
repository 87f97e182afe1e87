//! The ingests and views that run on this node.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

use super::change::{Change, inline_change};
use super::{Applied, StageKey, key, swap};
use crate::inline::{Inline, InlineSpec, RunningInline};
use crate::stage::{StageShared, StageStatus};

/// The running ingests and views, in one mutex that is never held across an await.
#[derive(Default)]
pub(super) struct Inlines(Mutex<BTreeMap<StageKey, RunningInline>>);

impl Inlines {
    /// Makes the running ingests and views of a pipeline those of `wanted`. One that is replaced works until the new
    /// one has started. If the new one can't start, the old one continues, and `applied` does not contain it.
    pub(super) async fn apply(
        &self,
        pipeline: &str,
        wanted: &[InlineSpec],
        start: impl Fn(&InlineSpec) -> io::Result<RunningInline>,
        applied: &mut Applied,
    ) {
        for spec in wanted {
            let name = spec.stage.name.clone();
            if let Some(running) = self.find(pipeline, &name)
                && let change @ (Change::Keep | Change::Swap) = inline_change(&running, spec)
            {
                if change == Change::Keep {
                    applied.unchanged.push(name);
                } else {
                    swap::swap(&running.shared, &spec.stage).await;
                    applied.swapped.push(name);
                }
                continue;
            }
            let started = match start(spec) {
                Ok(started) => started,
                Err(error) => {
                    tracing::error!(pipeline, name, %error, "can't start a thread for an ingest or view");
                    continue;
                }
            };
            let replaced = self.0.lock().insert(key(pipeline, &name), started);
            match replaced {
                Some(replaced) => {
                    replaced.stop().await;
                    applied.restarted.push(name);
                }
                None => applied.started.push(name),
            }
        }
        let is_wanted = |name: &str| wanted.iter().any(|spec| spec.stage.name == name);
        for running in self.take(|key| key.pipeline == pipeline && !is_wanted(&key.stage)) {
            applied.removed.push(running.inline.spec().stage.name.clone());
            running.stop().await;
        }
    }

    pub(super) async fn shutdown(&self) {
        let all = self.take(|_| true);
        all.iter().for_each(RunningInline::cancel);
        for running in all {
            running.stop().await;
        }
    }

    pub(super) fn of(&self, pipeline: &str) -> Vec<Inline> {
        let running = self.0.lock();
        let own = running.iter().filter(|(key, _)| key.pipeline == pipeline);
        own.map(|(_, running)| running.inline.clone()).collect()
    }

    pub(super) fn status(&self) -> Vec<StageStatus> {
        self.0.lock().values().map(|running| running.inline.shared.status()).collect()
    }

    /// Returns the ingests and views of all other pipelines.
    pub(super) fn others(&self, pipeline: &str) -> Vec<Arc<StageShared>> {
        let running = self.0.lock();
        let others = running.iter().filter(|(key, _)| key.pipeline != pipeline);
        others.map(|(_, running)| Arc::clone(&running.inline.shared)).collect()
    }

    pub(super) fn shared(&self, pipeline: &str, name: &str) -> Option<Arc<StageShared>> {
        self.find(pipeline, name).map(|running| Arc::clone(&running.shared))
    }

    pub(super) fn find(&self, pipeline: &str, name: &str) -> Option<Inline> {
        self.0.lock().get(&key(pipeline, name)).map(|running| running.inline.clone())
    }

    fn take(&self, wanted: impl Fn(&StageKey) -> bool) -> Vec<RunningInline> {
        self.0.lock().extract_if(.., |key, _| wanted(key)).map(|(_, running)| running).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use millstream_record::Compression;

    use super::*;
    use crate::batch::Position;
    use crate::inline::OnFailure;
    use crate::stage::{Delivery, OnError, RetryPolicy, StageSpec};

    /// Symptom: `apply` reported an ingest as started although it did not run. Cause: the report was written before the
    /// ingest's threads were started. Fix: it is written after the start.
    #[tokio::test]
    async fn an_ingest_that_cannot_start_is_not_reported_as_started() {
        let stage = StageSpec {
            pipeline: "test".to_owned(),
            name: "check".to_owned(),
            stored_as: None,
            position: Position::Ingest,
            runner: None,
            from: vec!["orders".into()],
            plugins: Vec::new(),
            canary: None,
            tables: Vec::new(),
            standby: 0,
            time: crate::time::StageTime::default(),
            keys: crate::stage::KeyUse::default(),
            shuffle: Default::default(),
            to: vec!["orders".into()],
            group: String::new(),
            parallelism: 1,
            on_error: OnError::Stop,
            retry: RetryPolicy::default(),
            compression: Compression::None,
            delivery: Delivery::default(),
        };
        let (name, budget) = ("orders".to_owned(), Duration::from_secs(1));
        let spec = InlineSpec { stage, name, budget, on_failure: OnFailure::Refuse };
        let (inlines, mut applied) = (Inlines::default(), Applied::default());
        let no_thread = || io::Error::other("the system has no thread left");
        inlines.apply("test", &[spec], |_| Err(no_thread()), &mut applied).await;
        assert_eq!(applied, Applied::default());
        assert!(inlines.of("test").is_empty());
    }
}
