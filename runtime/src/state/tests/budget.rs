//! Many partitions share the node's memory for state, and pipelines share the state of their prefix.

use super::*;

const PARTITIONS: i32 = 20;
const BUDGET_BYTES: u64 = 1 << 20;

async fn with_budget() -> Fixture {
    let mut fixture = Fixture::new().await;
    fixture.stores.budget = Arc::new(StateBudget::new(BUDGET_BYTES));
    fixture.restart().await;
    fixture
}

/// Returns the reason why a call that makes these changes has to wait.
fn lack_of_room(fixture: &Fixture, entries: &[(&str, Option<&str>)]) -> Option<String> {
    let mut call = fixture.begin();
    call.write("s", 0, entries.iter().map(|(key, value)| change(key, *value)).collect()).unwrap();
    call.end().lack_of_room().unwrap()
}

#[tokio::test]
async fn the_unsaved_changes_of_all_partitions_stay_within_their_share() {
    let fixture = with_budget().await;
    fixture.cluster.create_topic("__state.p.many", PARTITIONS as usize);
    let cluster = Arc::new(fixture.cluster.clone());
    let backend = StateBackend {
        changelogs: cluster.clone(),
        stores: Arc::new(fixture.stores.clone()),
        placement: cluster,
    };
    let changelog = Changelog { topic: "__state.p.many".into(), ..stage_changelog() };
    let states = StageStates::new(backend, fixture.clock.clone(), changelog, Vec::new());
    let (budget, value) = (&fixture.stores.budget, "x".repeat(10_000));
    for partition in 0..PARTITIONS {
        states.open(partition, positions()).await.unwrap();
    }
    let begin = |state| StateCall::begin(state, &records(&[5]), &fixture.limits, 0);
    let mut most = 0_u64;
    for round in 0..10 {
        for state in states.all() {
            let mut call = begin(Arc::clone(&state));
            call.write("s", 0, vec![change(&round.to_string(), Some(&value))]).unwrap();
            call.end().apply(None);
            state.send(Compression::None, 0).unwrap().0.confirm();
            state.make_room().unwrap();
            most = most.max(budget.unsaved_bytes());
        }
    }
    assert!((BUDGET_BYTES / 4..=BUDGET_BYTES / 8 * 3).contains(&most), "{most}");
    for state in states.all() {
        assert_eq!(begin(state).scan("s", b"", None, 100).unwrap().len(), 10);
    }
    drop(states);
    assert_eq!(budget.unsaved_bytes(), 0);
}

#[tokio::test]
async fn the_limit_of_a_prefix_holds_back_only_changes_that_add_state() {
    let fixture = with_budget().await;
    let (budget, value) = (&fixture.stores.budget, "x".repeat(600));
    budget.set_limits([("p".to_owned(), 1000), ("q".to_owned(), 1)].into());
    assert_eq!(lack_of_room(&fixture, &[("a", Some(&value))]), None);
    fixture.put("s", &[("a", Some(&value))]);
    for _before_and_after_the_commit in 0..2 {
        let reason = lack_of_room(&fixture, &[("b", Some(&value))]).unwrap();
        assert!(
            reason.contains("1000 bytes of state") && reason.contains("limits set p --state"),
            "{reason}"
        );
        assert_eq!(lack_of_room(&fixture, &[("a", Some(&value))]), None);
        assert_eq!(lack_of_room(&fixture, &[("a", None), ("b", Some(&value))]), None);
        fixture.commit();
        fixture.state().settle();
    }
    // The old value is in the store, and the new one in memory. They count once.
    fixture.put("s", &[("a", Some(&value))]);
    fixture.commit();
    fixture.state().settle();
    assert_eq!(lack_of_room(&fixture, &[("b", Some("small"))]), None);
}

#[tokio::test]
async fn a_full_disk_is_a_warning_of_each_stage_with_state() {
    let fixture = with_budget().await;
    assert_eq!(fixture.states.warning(), None);
    fixture.state().committed().account.set_write_error(Some("no room".to_owned()));
    assert_eq!(fixture.states.warning().as_deref(), Some("no room"));
    assert_eq!(fixture.stores.budget.warning("p", "other"), None);
    fixture.state().committed().save().unwrap();
    assert_eq!(fixture.states.warning(), None);
    fixture.stores.budget.set_disk_problem(Some("full".to_owned()));
    assert_eq!(fixture.stores.budget.warning("p", "other").as_deref(), Some("full"));
}
