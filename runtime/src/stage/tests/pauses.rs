//! Pausing and resuming stages.

use super::*;
use crate::runtime::Pauses;

impl Fixture {
    async fn pause(&self, is_paused: bool) {
        let mut pauses = Pauses::default();
        pauses.set(Some("stage"), is_paused);
        self.runtime.pause("test", pauses).await;
    }

    fn state(&self) -> StageState {
        self.runtime.run_states()[0].clone()
    }
}

#[tokio::test]
async fn a_resumed_stage_continues_at_its_committed_offset() {
    let fixture = Fixture::new();
    let stage = fixture.stage(&[guests::identity()]);
    fixture.apply(vec![stage.clone()]).await;
    fixture.append(0, &["a", "b"]);
    fixture.until_committed(0, 2).await;
    fixture.pause(true).await;
    assert_eq!(fixture.state(), StageState::Paused);
    let (opened, since_ms) = (fixture.cluster.opened(), fixture.runtime.status()[0].since_ms);
    fixture.append(0, &["c"]);

    // A paused stage does not join its group when it is applied.
    let applied = fixture.apply(vec![stage.clone()]).await;
    assert_eq!(applied, Applied { paused: vec!["stage".to_owned()], ..Applied::default() });
    assert_eq!(fixture.runtime.status()[0].since_ms, since_ms);
    let changed = StageSpec { on_error: OnError::Skip, ..fixture.stage(&[guests::typed_identity()]) };
    let applied = fixture.apply(vec![changed.clone()]).await;
    assert_eq!(applied, Applied { paused: vec!["stage".to_owned()], ..Applied::default() });
    assert_eq!((fixture.state(), fixture.cluster.opened()), (StageState::Paused, opened));
    assert_eq!(values(&fixture.cluster, "out", 0), ["a", "b"]);

    fixture.pause(false).await;
    fixture.until_committed(0, 3).await;
    assert_eq!(values(&fixture.cluster, "out", 0), ["a", "b", "c"], "nothing is lost or duplicated");
    assert_eq!(fixture.apply(vec![changed]).await.unchanged, ["stage"], "it runs as it was applied last");
}

/// The stage is resumed with the version that was swapped in before the pause.
#[tokio::test]
async fn a_stage_is_resumed_with_the_plugins_that_it_was_paused_with() {
    let fixture = Fixture::new();
    let version = |number: u32, guest: Vec<u8>| {
        let mut stage = fixture.stage(&[guest]);
        stage.plugins[0].version = number;
        stage
    };
    fixture.apply(vec![version(1, guests::identity())]).await;
    assert_eq!(fixture.apply(vec![version(2, guests::typed_identity())]).await.swapped, ["stage"]);
    fixture.pause(true).await;
    fixture.pause(false).await;
    fixture.append(0, &["a"]);
    fixture.until_committed(0, 1).await;
    assert_eq!(fixture.runtime.status()[0].plugins[0].number, 2);
}

#[tokio::test]
async fn a_stage_that_was_changed_elsewhere_is_resumed_when_it_is_applied() {
    let fixture = Fixture::new();
    fixture.apply(vec![fixture.stage(&[guests::identity()])]).await;
    fixture.pause(true).await;
    fixture.runtime.pause_until_applied("test", Pauses::default()).await;
    assert_eq!(fixture.state(), StageState::Paused);
    let applied = fixture.apply(vec![fixture.stage(&[guests::typed_identity()])]).await;
    assert_eq!(applied, Applied { restarted: vec!["stage".to_owned()], ..Applied::default() });
    fixture.append(0, &["a"]);
    fixture.until_committed(0, 1).await;
}

/// A failed stage can be paused, so that its offsets can be moved.
#[tokio::test]
async fn a_failed_stage_is_restarted_when_it_is_resumed() {
    let fixture = Fixture::new();
    fixture.apply(vec![fixture.stage(&[guests::batch_guest("unreachable")])]).await;
    fixture.append(0, &["a"]);
    fixture.until_failed().await;
    fixture.pause(true).await;
    assert_eq!(fixture.state(), StageState::Paused);
    fixture.pause(false).await;
    fixture.until_failed().await;
}

#[tokio::test]
async fn a_pipeline_that_was_removed_is_not_paused_when_it_comes_back() {
    let fixture = Fixture::new();
    fixture.apply(vec![fixture.stage(&[])]).await;
    fixture.pause(true).await;
    assert_eq!(fixture.runtime.remove("test").await.removed, ["stage"]);
    assert_eq!(fixture.apply(vec![fixture.stage(&[])]).await.started, ["stage"]);
}

#[tokio::test]
async fn results_wait_for_the_commit_interval_or_a_pause() {
    // Like a worker's, these ports share no commits, so a stage of a chain waits, too.
    for follows in [None, Some(1)] {
        let fixture = Fixture::new();
        let mut stage = fixture.stage(&[guests::identity()]);
        stage.keys.follows = follows;
        // This interval began in 1970, and ends in no test.
        stage.keys.commit_interval = std::time::Duration::from_secs(1 << 33);
        fixture.apply(vec![stage]).await;
        for (calls, value) in (1..).zip(["a", "b", "c"]) {
            fixture.append(0, &[value]);
            until(|| fixture.runtime.status()[0].plugins[0].usage.calls >= calls).await;
        }
        assert!(values(&fixture.cluster, "out", 0).is_empty());
        fixture.pause(true).await;
        assert_eq!(values(&fixture.cluster, "out", 0), ["a", "b", "c"]);
        assert_eq!(fixture.cluster.commits(), 1);
    }
}
