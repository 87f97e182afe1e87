//! The plugins' usage in the status, and their CPU share.

use millstream_api::stage::Usage;

use super::*;

impl Fixture {
    fn usage(&self) -> Usage {
        self.runtime.status()[0].plugins[0].usage.clone()
    }

    /// Returns a stage whose plugin counts to `turns` for each batch, and may use `cpu_percent_max` percent of a core.
    fn busy(&self, turns: u32, cpu_percent_max: u32) -> StageSpec {
        let mut stage = self.stage(&[guests::busy(turns)]);
        stage.plugins[0].limits =
            PluginLimits { call_timeout_ms: 60_000, cpu_percent_max, ..PluginLimits::default() };
        stage
    }
}

/// So many turns that at one percent of a core the plugin waits for longer than any test.
const LONG: u32 = 2_000_000_000;
/// This deadline is an assertion: it is shorter than the wait of a plugin that is throttled.
const SOON: std::time::Duration = std::time::Duration::from_secs(20);

/// The usage is reported for each plugin of a chain. When an instance ends, its memory is no longer counted.
#[tokio::test]
async fn the_status_reports_the_usage_of_each_plugin() {
    let fixture = Fixture::new();
    fixture.append(0, &["a", "b"]);
    fixture.append(1, &["c"]);
    // The first plugin keeps only record 0 of each batch.
    let first_only = guests::returning(&[0, 2]);
    fixture.apply(vec![fixture.stage(&[first_only, guests::identity()])]).await;
    fixture.until_committed(0, 2).await;
    fixture.until_committed(1, 1).await;
    let usages = |fixture: &Fixture| -> Vec<Usage> {
        fixture.runtime.status()[0].plugins.iter().map(|plugin| plugin.usage.clone()).collect()
    };
    let [first, second] = &usages(&fixture)[..] else { panic!("two plugins") };
    assert_eq!((first.calls, first.records_in, first.records_out), (2, 3, 2));
    assert_eq!((second.calls, second.records_in, second.records_out), (2, 2, 2));
    for usage in [first, second] {
        assert_eq!((usage.failed_calls, usage.instances), (0, 1));
        assert!(usage.memory_bytes >= 65_536, "{usage:?}");
        assert!(
            usage.cpu_us > 0 && usage.call_us_p50 > 0 && usage.call_us_p99 >= usage.call_us_p50,
            "{usage:?}"
        );
    }
    fixture.runtime.shutdown().await;
    for usage in usages(&fixture) {
        assert_eq!((usage.instances, usage.memory_bytes, usage.calls), (0, 0, 2));
    }
}

/// A failed call counts as an error of the stage, and of the plugin.
#[tokio::test]
async fn the_status_counts_errors() {
    let fixture = Fixture::new();
    fixture.append(0, &["a"]);
    fixture.apply(vec![fixture.stage(&[guests::batch_guest("unreachable")])]).await;
    fixture.until_failed().await;
    let status = &fixture.runtime.status()[0];
    let usage = &status.plugins[0].usage;
    assert_eq!(
        (status.errors, usage.calls, usage.failed_calls, usage.records_in),
        (2, 2, 2, 0),
        "{status:?}"
    );
}

/// Returns a guest that takes the first batch, and asks to retry the second one.
fn retrying_second() -> Vec<u8> {
    guests::batch_guest_of(&guests::Guest {
        init: guests::AGREE,
        items: "(global $calls (mut i32) (i32.const 0))",
        transform: "(global.set $calls (i32.add (global.get $calls) (i32.const 1)))
            (if (result i32) (i32.lt_u (global.get $calls) (i32.const 2))
                (then (call $ok (i32.const 0) (i32.const 0))) (else (call $err (i32.const 0))))",
    })
}

/// Symptom: the lag of a stage with a slow plugin was 0, although thousands of records waited. Cause: it was reported
/// after all batches of a fetch. Fix: it is reported before the first batch and after each.
///
/// Symptom: a node reported the lag of partitions that other nodes had taken over. Cause: a stage forgot it only when
/// the group revoked them, but not after a lost port. Fix: it is forgotten before the stage reads again.
#[tokio::test]
async fn the_lag_is_that_of_the_own_partitions_also_while_a_plugin_works() {
    let fixture = Fixture::new();
    for value in ["a", "b", "c"] {
        fixture.append(1, &[value]);
    }
    fixture.cluster.hold_commits();
    fixture.apply(vec![fixture.stage(&[retrying_second()])]).await;
    until(|| matches!(fixture.runtime.run_states()[0], StageState::Waiting { .. })).await;
    assert_eq!(fixture.runtime.status()[0].lag, 2);

    // The next port does not get partition 1.
    fixture.cluster.create_topic("in", 1);
    fixture.cluster.fail_commits([PortError::Unavailable("the broker restarts".to_owned())]);
    fixture.cluster.release_commits();
    until(|| fixture.cluster.opened() == 2 && fixture.runtime.status()[0].lag == 0).await;
    fixture.runtime.shutdown().await;
}

/// The CPU time of a plugin is within its share of the elapsed time, even on a busy machine.
#[tokio::test]
async fn a_busy_plugin_takes_its_share_of_a_core() {
    const PERCENT: u32 = 5;
    let fixture = Fixture::new();
    let clock = SystemClock::shared();
    let began = clock.monotonic();
    fixture.apply(vec![fixture.busy(3_000_000, PERCENT)]).await;
    let mut batches = 0;
    while fixture.usage().throttled_us == 0 {
        fixture.append(0, &["a"]);
        batches += 1;
        fixture.until_committed(0, batches).await;
    }
    // The plugin waits before each of these batches.
    for _ in 0..20 {
        fixture.append(0, &["a"]);
    }
    fixture.until_committed(0, batches + 20).await;
    let usage = fixture.usage();
    let elapsed_us = u64::try_from((clock.monotonic() - began).as_micros()).unwrap();
    // The plugin may also use the share that it has saved for up to a second, and its last call is paid for afterwards.
    let most = (elapsed_us + 1_000_000) * u64::from(PERCENT) / 100 + usage.cpu_us / usage.calls * 3;
    assert!(usage.cpu_us <= most, "{usage:?}: more than {most} us in {elapsed_us} us");
    assert!(usage.throttled_us <= elapsed_us, "{usage:?}");
    fixture.runtime.shutdown().await;
}

#[tokio::test]
async fn a_plugin_that_waits_for_its_share_is_stopped_and_replaced_at_once() {
    let fixture = Fixture::new();
    fixture.apply(vec![fixture.busy(LONG, 1)]).await;
    ["a", "b", "c"].iter().for_each(|value| fixture.append(0, &[value]));
    until(|| fixture.usage().throttled_us > 0).await;
    // Its finished batch is committed before it waits. The other batches are not processed.
    fixture.until_committed(0, 1).await;
    assert_eq!((fixture.usage().calls, fixture.cluster.read("out", 0).len()), (1, 1));
    fixture.apply(vec![fixture.busy(1, 100)]).await;
    tokio::time::timeout(SOON, fixture.until_committed(0, 3)).await.expect("the new version does not wait");
    assert_eq!(fixture.usage().calls, 3);

    fixture.append(0, &["d"]);
    fixture.until_committed(0, 4).await;
    // The old CPU account still applies to this version. So the plugin waits before it processes a batch.
    fixture.apply(vec![fixture.busy(LONG, 1)]).await;
    (0..2).for_each(|_| fixture.append(0, &["e"]));
    let throttled = fixture.usage().throttled_us;
    until(|| fixture.usage().throttled_us > throttled).await;
    tokio::time::timeout(SOON, fixture.runtime.shutdown()).await.expect("it does not wait for the plugin");
    assert_eq!(fixture.cluster.committed("test.stage", "in", 0).unwrap().next_offset, 4);
}

/// Each plugin of each stage has its own series. They are removed together with it.
#[tokio::test]
async fn series_are_removed_with_their_stage_or_plugin() {
    let fixture = Fixture::new();
    fixture.append(0, &["a", "b"]);
    let stage = fixture.stage(&[guests::returning(&[0, 2]), guests::identity()]);
    let mut failing = fixture.stage(&[guests::batch_guest("unreachable")]);
    (failing.name, failing.group) = ("failing".to_owned(), "failing".to_owned());
    fixture.apply(vec![stage.clone(), failing]).await;
    fixture.until_committed(0, 2).await;
    until(|| matches!(fixture.runtime.run_states()[0], StageState::Failed(_))).await;
    let text = fixture.metrics();
    let has = |text: &str, name: &str, labels: &str, value: &str| {
        let line = format!("stage_{name}{{pipeline=\"test\",{labels}}} {value}");
        text.lines().any(|found| found.starts_with(&line))
    };
    for (plugin, records_in) in [("plugin0", "2"), ("plugin1", "1")] {
        let labels = format!("stage=\"stage\",plugin=\"{plugin}\"");
        for (name, value) in [
            ("plugin_call_seconds_count", "1"),
            ("plugin_records_in_total", records_in),
            ("plugin_records_out_total", "1"),
            ("plugin_failed_calls_total", "0"),
            ("plugin_cpu_seconds_total", "0.0"),
            ("plugin_throttled_seconds_total", "0.0"),
            ("plugin_memory_bytes", ""),
            ("plugin_instances", "1"),
        ] {
            assert!(has(&text, name, &labels, value), "{name} {labels}: {text}");
        }
    }
    assert!(has(&text, "plugin_failed_calls_total", "stage=\"failing\",plugin=\"plugin0\"", "2"), "{text}");
    assert!(has(&text, "errors_total", "stage=\"failing\",kind=\"trap\"", "2"), "{text}");
    // One stage is removed, and another one loses a plugin.
    let shorter = StageSpec { plugins: stage.plugins[..1].to_vec(), ..stage };
    fixture.apply(vec![shorter]).await;
    let text = fixture.metrics();
    assert!(!text.contains("failing") && !text.contains("plugin1") && text.contains("plugin0"), "{text}");
    assert!(has(&text, "plugin_records_in_total", "stage=\"stage\",plugin=\"plugin0\"", "2"), "{text}");
    fixture.runtime.remove("test").await;
    assert!(!fixture.metrics().contains("pipeline="), "{}", fixture.metrics());
}

/// Symptom: a node exported the lag of a source that another node had taken over. Cause: only `apply` and `remove`
/// removed series. Fix: `remove_stages` removes those of its stages.
#[tokio::test]
async fn series_are_removed_with_some_stages_of_a_pipeline() {
    let fixture = Fixture::new();
    let named = |name: &str| {
        let stage = fixture.stage(&[guests::identity()]);
        StageSpec { name: name.to_owned(), group: name.to_owned(), ..stage }
    };
    fixture.apply(vec![named("kept"), named("moved")]).await;
    assert!(fixture.metrics().contains("stage=\"moved\""));
    fixture.runtime.remove_stages("test", |stage| stage.name == "moved").await;
    let text = fixture.metrics();
    assert!(text.contains("stage=\"kept\"") && !text.contains("stage=\"moved\""), "{text}");
}
