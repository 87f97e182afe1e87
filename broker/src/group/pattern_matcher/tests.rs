//! Tests the matcher with a clock on which each name takes a millisecond.

use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::FutureExt as _;
use uuid::Uuid;

use super::*;

/// Advances by a millisecond whenever it is read.
#[derive(Default)]
struct CountingClock(AtomicU64);

impl Clock for CountingClock {
    fn wall_ms(&self) -> i64 {
        0
    }

    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.0.fetch_add(1, Ordering::Relaxed))
    }

    fn random_uuid(&self) -> Uuid {
        Uuid::nil()
    }
}

type Names = BTreeSet<TopicName>;

impl TopicList for Names {
    fn names(&self) -> impl Iterator<Item = &TopicName> {
        self.iter()
    }

    fn contains(&self, name: &str) -> bool {
        self.get(name).is_some()
    }
}

fn topics(numbers: std::ops::Range<usize>) -> Arc<Names> {
    Arc::new(numbers.map(|number| TopicName::new(&format!("t{number}")).unwrap()).collect())
}

fn matcher() -> PatternMatcher<Names> {
    PatternMatcher::new(Arc::new(CountingClock::default()))
}

async fn find(
    matcher: &PatternMatcher<Names>,
    pattern: &str,
    topics: &Arc<Names>,
) -> Result<TopicNames, PatternError> {
    matcher.matches(&pattern.into(), || Arc::clone(topics)).await
}

#[tokio::test]
async fn results_follow_the_topics_and_only_new_names_take_time() {
    let matcher = matcher();
    let first = find(&matcher, "t.00", &topics(0..500)).await.unwrap();
    assert!(first.iter().eq(["t100", "t200", "t300", "t400"]));
    let before = matcher.clock.monotonic();
    let same = find(&matcher, "t.00", &topics(1..500)).await.unwrap();
    assert!(Arc::ptr_eq(&first, &same));
    let changed = find(&matcher, "t.00", &topics(101..501)).await.unwrap();
    assert!(changed.iter().eq(["t200", "t300", "t400", "t500"]));
    assert!(matcher.clock.monotonic() - before < Duration::from_millis(20));
}

#[tokio::test]
async fn a_pattern_is_checked_without_topics() {
    assert!(matches!(find(&matcher(), "(", &topics(0..0)).await, Err(PatternError::Invalid(_))));
}

#[tokio::test]
async fn a_slow_pattern_lets_others_pass_and_is_refused() {
    let (matcher, many, few) = (matcher(), topics(0..10_000), topics(5..13));
    let slow = find(&matcher, "t.*", &many);
    tokio::pin!(slow);
    assert!(slow.as_mut().now_or_never().is_none());
    tokio::select! {
        biased;
        found = find(&matcher, "t1.", &few) => assert_eq!(found.unwrap().len(), 3),
        _ = &mut slow => panic!("the other pattern had to wait"),
    }
    let refusal = Err(PatternError::TooSlow { time_max: MATCH_TIME_MAX, topics: 10_000 });
    assert_eq!(slow.await, refusal);
    assert_eq!(find(&matcher, "t.*", &few).await, refusal, "the refusal is remembered");
}

#[tokio::test]
async fn work_continues_after_its_caller_has_given_up() {
    let (matcher, many) = (matcher(), topics(0..1_000));
    let found = loop {
        tokio::select! {
            biased;
            found = find(&matcher, "t.*", &many) => break found,
            () = tokio::task::yield_now() => drop(matcher.search(&"t.*".into()).lock().await),
        }
    };
    assert_eq!(found.unwrap().len(), 1_000);
    assert!(matcher.clock.monotonic() < Duration::from_secs(2), "no name was matched twice");
}
