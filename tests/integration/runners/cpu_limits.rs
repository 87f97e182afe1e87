//! Sinks with a limit on their CPU time.

use super::*;

/// After the commit, the sink has to wait for most of a minute. The commit itself must not wait.
#[tokio::test]
async fn a_throttled_sink_commits_before_it_waits() {
    let fixture = Fixture::new();
    fixture.append("in", 0, &["a"]);
    fixture.apply(fixture.slow_sink("busy")).await;
    // Its start can make it wait too, but only for a fraction of a second.
    fixture
        .until("it waits long", |fixture| fixture.status().plugins[0].usage.throttled_us > 5_000_000)
        .await;
    assert_eq!((fixture.values("out"), fixture.committed(0)), (vec!["a".to_owned()], Some(1)));
    // A new version does not have to wait, and does not process the committed record again.
    let swapped = async {
        fixture.append("in", 0, &["b"]);
        fixture.apply(fixture.sink("copy", OnError::Stop)).await;
        fixture.until_committed(0, 2).await;
    };
    // This deadline is the assertion.
    tokio::time::timeout(Duration::from_secs(20), swapped).await.expect("it does not wait for its share");
    assert_eq!(fixture.values("out"), ["a", "b"]);
    // The first version still has to wait for the time that it has used.
    let throttled = fixture.status().plugins[0].usage.throttled_us;
    fixture.apply(fixture.slow_sink("busy")).await;
    fixture
        .until("it waits before it does anything", |fixture| {
            fixture.status().plugins[0].usage.throttled_us > throttled
        })
        .await;
    // The record is appended only here, because the previous version would have processed it at once.
    fixture.append("in", 0, &["c"]);
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert_eq!(fixture.committed(0), Some(2));
    fixture.runtime.shutdown().await;
}

/// The limit holds whichever functions of the host the plugin calls.
#[tokio::test]
async fn a_sink_cannot_evade_its_processor_limit() {
    for mode in ["spin-and-count", "spin-and-look", "spin-and-nap", "spin-and-retry"] {
        let fixture = Fixture::new();
        fixture.apply(fixture.slow_sink(mode)).await;
        fixture.until_throttled().await;
        // Waiting this long must not count as a crash.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let status = fixture.status();
        assert!(matches!(status.state, millstream_api::stage::StageState::Running), "{mode}: {status:?}");
        fixture.runtime.shutdown().await;
    }
}
