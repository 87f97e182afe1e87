//! Plugin versions: swaps between two batches, rollbacks after crashes, and canaries; and records that crash every
//! version.

use super::*;

/// Returns a guest that keeps every record, and crashes if a value begins with this character.
fn crashing_at(first: char) -> Vec<u8> {
    // The key follows length, attributes, two deltas and its own length, which take one byte each. It is a "k" and the
    // value.
    let check = format!(
        "(local $at i32) (local $end i32)
         (local.set $at (local.get $records))
         (local.set $end (i32.add (local.get $records) (local.get $len)))
         (block $done (loop $next
           (br_if $done (i32.ge_u (local.get $at) (local.get $end)))
           (if (i32.eq (i32.load8_u offset=6 (local.get $at)) (i32.const {}))
             (then unreachable))
           (local.set $at (i32.add (i32.add (local.get $at) (i32.const 1))
             (i32.shr_u (i32.load8_u (local.get $at)) (i32.const 1))))
           (br $next)))",
        first as u32
    );
    guests::batch_guest(&format!("{check} {}", guests::KEEP_ALL))
}

/// Returns a guest that crashes at every call.
fn broken() -> Vec<u8> {
    guests::batch_guest("unreachable")
}

impl Fixture {
    /// Returns the stage with this guest as version `number` of its plugin.
    fn version(&self, number: u32, guest: &[u8]) -> StageSpec {
        let mut stage = self.stage(&[guest.to_vec()]);
        stage.plugins[0].version = number;
        stage
    }

    /// The same, with `before` as the previous version until `until_ms`.
    fn version_after(&self, before: &StageSpec, number: u32, guest: &[u8], until_ms: i64) -> StageSpec {
        let mut stage = self.version(number, guest);
        stage.plugins[0].previous = Some(Box::new(Previous::new(before.plugins[0].clone(), until_ms)));
        stage
    }

    fn running_version(&self) -> u32 {
        self.runtime.status()[0].plugins[0].number
    }

    fn metadata(&self, partition: i32) -> String {
        self.cluster.committed("test.stage", "in", partition).unwrap().metadata.to_string()
    }
}

#[tokio::test]
async fn a_version_is_swapped_between_two_batches_without_leaving_the_group() {
    let fixture = Fixture::new();
    fixture.apply(vec![fixture.version(1, &guests::identity())]).await;
    let mut sent = 0;
    for number in 2..30 {
        for _ in 0..20 {
            fixture.append(0, &[&sent.to_string()]);
            sent += 1;
        }
        // Both guests keep all records, in typed and in packed form.
        let guest = if number % 2 == 0 { guests::typed_identity() } else { guests::identity() };
        let applied = fixture.apply(vec![fixture.version(number, &guest)]).await;
        assert_eq!((applied.swapped, applied.restarted), (vec!["stage".to_owned()], Vec::new()));
        assert_eq!(fixture.running_version(), number);
    }
    fixture.append(0, &["last"]);
    fixture.until_committed(0, sent + 1).await;
    let expect: Vec<String> = (0..sent).map(|n| n.to_string()).chain(["last".to_owned()]).collect();
    assert_eq!(values(&fixture.cluster, "out", 0), expect, "nothing is lost, duplicated or out of order");
    assert_eq!(fixture.cluster.opened(), 1, "it is the same member of the group");
    assert!(fixture.metadata(0).starts_with("plugin0@v29:"), "{}", fixture.metadata(0));
}

#[tokio::test]
async fn an_idle_stage_takes_a_version_at_once() {
    let fixture = Fixture::new();
    fixture.append(0, &["a"]);
    fixture.apply(vec![fixture.version(1, &guests::identity())]).await;
    fixture.until_committed(0, 1).await;
    let before = fixture.engine.instances();
    fixture.apply(vec![fixture.version(2, &guests::typed_identity())]).await;
    // The old instance ends although no records arrive.
    until(|| fixture.engine.instances() == before).await;
}

#[tokio::test]
async fn a_version_that_crashes_is_rolled_back() {
    let fixture = Fixture::new();
    let mut events = fixture.runtime.events().unwrap();
    let first = fixture.version(1, &guests::identity());
    fixture.apply(vec![first.clone()]).await;
    fixture.append(0, &["a"]);
    fixture.until_committed(0, 1).await;
    fixture.prove().await;
    fixture.apply(vec![fixture.version_after(&first, 2, &broken(), i64::MAX)]).await;
    fixture.append(0, &["b"]);
    fixture.until_committed(0, 2).await;
    assert_eq!(values(&fixture.cluster, "out", 0), ["a", "b"]);
    assert_eq!(fixture.running_version(), 1);
    assert!(fixture.metadata(0).starts_with("plugin0@v1:"));
    let StageEvent { pipeline, stage, rolled_back } = events.try_recv().unwrap();
    assert_eq!((pipeline.as_str(), stage.as_str()), ("test", "stage"));
    assert_eq!((rolled_back.from, rolled_back.to, rolled_back.canary), (2, 1, false));
    let reason = &rolled_back.reason;
    assert!(reason.contains("unreachable"), "{reason}");
    assert!(reason.ends_with("(at topic in, partition 0, offset 1)"), "{reason}");
    let status = &fixture.runtime.status()[0];
    let told = status.last_rollback.as_deref().unwrap();
    assert!(told.starts_with("plugin plugin0: version 2 was rolled back to 1"), "{told}");
    assert_eq!(status.state, millstream_api::stage::StageState::Running);
    assert_eq!(fixture.cluster.opened(), 1);
    // After the rollback the stage runs the first version. So this changes nothing.
    assert_eq!(fixture.apply(vec![first]).await.unchanged, ["stage"]);
}

/// Symptom: after a crash the stage was rolled back to a template's version, which dropped every order while the status
/// was `running`. Cause: a rollback to any version was allowed. Fix: the version must be proven in the stage, with the
/// configuration that it would get. Otherwise the stage stops before the batch, and names the version for a manual
/// rollback.
#[tokio::test]
async fn an_unproven_version_does_not_take_over() {
    for (config, records) in [("null", 1), ("1", PROVEN_RECORDS_MIN)] {
        let fixture = Fixture::new();
        let first = fixture.version(1, &guests::identity());
        fixture.apply(vec![first.clone()]).await;
        fixture.append(0, &vec!["a"; records as usize]);
        fixture.until_committed(0, records as i64).await;
        let mut second = fixture.version_after(&first, 2, &broken(), i64::MAX);
        // Simulates a stage whose own configuration has changed since.
        second.plugins[0].previous.as_mut().unwrap().plugin.config = config.to_owned();
        fixture.apply(vec![second]).await;
        fixture.append(0, &["b"]);
        let failure = fixture.until_failed().await;
        assert_eq!((failure.kind, failure.offset), ("trap", Some(records as i64)));
        assert!(failure.reason.contains("no automatic rollback: version 1 has"), "{}", failure.reason);
        assert!(failure.reason.contains("plugin rollback test/plugin0`"), "{}", failure.reason);
        assert_eq!(fixture.running_version(), 2);
        assert_eq!(fixture.cluster.committed("test.stage", "in", 0).unwrap().next_offset, records as i64);
    }
}

/// Only records that a version lets through prove it.
#[tokio::test]
async fn a_version_that_drops_everything_is_unproven() {
    let fixture = Fixture::new();
    let first = fixture.version(1, &guests::returning(&[]));
    fixture.apply(vec![first.clone()]).await;
    fixture.prove().await;
    fixture.apply(vec![fixture.version_after(&first, 2, &broken(), i64::MAX)]).await;
    fixture.append(0, &["a"]);
    assert_eq!(fixture.until_failed().await.kind, "trap");
}

/// The version has worked for so long that the record is to blame.
#[tokio::test]
async fn a_version_that_has_worked_long_enough_is_not_rolled_back() {
    let fixture = Fixture::new();
    let first = fixture.version(1, &guests::identity());
    fixture.append(0, &["a"]);
    fixture.apply(vec![fixture.version_after(&first, 2, &broken(), 1000)]).await;
    assert_eq!(fixture.until_failed().await.kind, "trap");
    assert_eq!(fixture.running_version(), 2);
}

#[tokio::test]
async fn a_version_that_does_not_start_is_rolled_back() {
    let fixture = Fixture::new();
    let refusing = guests::Guest { init: guests::REFUSE, items: "", transform: "unreachable" };
    let first = fixture.version(1, &guests::identity());
    fixture.apply(vec![first.clone()]).await;
    fixture.prove().await;
    let second = fixture.version_after(&first, 2, &guests::batch_guest_of(&refusing), i64::MAX);
    fixture.apply(vec![second]).await;
    fixture.append(0, &["a"]);
    fixture.until_committed(0, 1).await;
    assert_eq!(fixture.running_version(), 1);
}

#[tokio::test]
async fn a_canary_gets_its_partitions_and_is_removed_when_it_crashes() {
    let fixture = Fixture::new();
    let mut events = fixture.runtime.events().unwrap();
    let canary = |guest: &[u8]| {
        let plugin = fixture.version(2, guest).plugins.remove(0);
        let canary = Canary { index: 0, plugin, partitions: [1].into() };
        StageSpec { canary: Some(canary), ..fixture.version(1, &guests::identity()) }
    };
    fixture.apply(vec![canary(&guests::typed_identity())]).await;
    fixture.append(0, &["a"]);
    fixture.append(1, &["x"]);
    fixture.until_committed(0, 1).await;
    fixture.until_committed(1, 1).await;
    assert!(fixture.metadata(0).starts_with("plugin0@v1:"));
    assert!(fixture.metadata(1).starts_with("plugin0@v2:"));
    let status = fixture.runtime.status()[0].plugins[0].canary.clone().unwrap();
    assert_eq!((status.number, status.partitions), (2, vec![1]));

    assert_eq!(fixture.apply(vec![canary(&broken())]).await.swapped, ["stage"]);
    fixture.append(0, &["b"]);
    fixture.append(1, &["y"]);
    fixture.until_committed(0, 2).await;
    fixture.until_committed(1, 2).await;
    assert_eq!(values(&fixture.cluster, "out", 1), ["x", "y"]);
    assert!(fixture.metadata(1).starts_with("plugin0@v1:"));
    assert!(events.try_recv().unwrap().rolled_back.canary);
    assert_eq!(fixture.runtime.status()[0].plugins[0].canary, None);
}

#[tokio::test]
async fn a_record_that_crashes_the_plugin_is_rejected_and_the_others_are_processed() {
    for (on_error, letters) in [(OnError::Skip, 0), (OnError::DeadLetter("dead".into()), 2)] {
        let fixture = Fixture::new();
        fixture.append(0, &["a", "!b", "c", "d", "!e"]);
        fixture.append(0, &["f"]);
        let stage = StageSpec { on_error, ..fixture.stage(&[crashing_at('!')]) };
        fixture.apply(vec![stage]).await;
        fixture.until_committed(0, 6).await;
        assert_eq!(values(&fixture.cluster, "out", 0), ["a", "c", "d", "f"]);
        assert_eq!(values(&fixture.cluster, "dead", 0), ["!b", "!e"][..letters]);
        let status = &fixture.runtime.status()[0];
        assert_eq!((status.records_in, status.records_rejected), (6, 2));
        assert_eq!(status.state, millstream_api::stage::StageState::Running);
    }
}

/// The search for bad records in a batch always ends.
#[tokio::test]
async fn a_plugin_that_crashes_at_every_record_does_not_block_its_partition() {
    let fixture = Fixture::new();
    let values: Vec<String> = (0..500).map(|n| n.to_string()).collect();
    fixture.append(0, &values.iter().map(String::as_str).collect::<Vec<_>>());
    let stage = StageSpec { on_error: OnError::DeadLetter("dead".into()), ..fixture.stage(&[broken()]) };
    fixture.apply(vec![stage]).await;
    fixture.until_committed(0, 500).await;
    assert_eq!(super::values(&fixture.cluster, "dead", 0), values);
}

/// Symptom: a stage could be rolled back to a version whose grants had been withdrawn. Cause: a deployment that differs
/// only in its previous version counted as unchanged. Fix: the previous version is compared, too.
#[tokio::test]
async fn a_withdrawn_version_is_not_the_target_of_a_rollback() {
    let fixture = Fixture::new();
    let first = fixture.version(1, &guests::identity());
    let second = fixture.version_after(&first, 2, &crashing_at('x'), i64::MAX);
    fixture.apply(vec![second.clone()]).await;
    assert_eq!(fixture.apply(vec![second]).await.unchanged, ["stage"]);
    let alone = fixture.version(2, &crashing_at('x'));
    assert_eq!(fixture.apply(vec![alone]).await.swapped, ["stage"]);
    fixture.append(0, &["x"]);
    let failure = fixture.until_failed().await;
    assert_eq!((failure.kind, fixture.running_version()), ("trap", 2));
}
