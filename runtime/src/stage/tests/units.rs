//! The content of a commit.

use super::*;

/// Symptom: a stage committed each fetch by itself, although its commits were slow. Cause: while a commit was in flight
/// and another unit waited, the worker waited, too. Fix: it continues, and gathers its results in the next unit.
#[tokio::test]
async fn batches_gather_while_a_commit_is_in_flight() {
    // Time stands still, so that no unit is committed because of its age.
    let fixture = Fixture::with_clock(Arc::new(ManualClock::default()));
    fixture.append(0, &["x"]);
    fixture.apply(vec![fixture.stage(&[guests::identity()])]).await;
    fixture.until_committed(0, 1).await;
    fixture.cluster.hold_commits();
    for records in 2..=20 {
        fixture.append(0, &["x"]);
        until(|| fixture.runtime.status()[0].plugins[0].usage.records_in == records).await;
    }
    fixture.cluster.release_commits();
    fixture.until_committed(0, 20).await;
    // After the first one: the commit in flight, and all others together.
    assert!(fixture.cluster.commits() <= 3, "{} commits", fixture.cluster.commits());
    assert_eq!(values(&fixture.cluster, "out", 0).len(), 20);
    fixture.runtime.shutdown().await;
}
