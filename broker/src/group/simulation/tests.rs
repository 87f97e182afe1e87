//! Runs the simulation with many seeds, and with defects that it must find.

use super::*;

const SEEDS: u64 = 100;

fn number_in(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| text.parse().expect("the variable holds a number"))
}

#[test]
fn no_partition_has_two_owners_and_each_gets_one() {
    let single = number_in("MILLSTREAM_SIM_SEED");
    let seeds = single.map_or(0..number_in("MILLSTREAM_SIM_SEEDS").unwrap_or(SEEDS), |seed| seed..seed + 1);
    // A single run prints its messages and its records.
    let printer =
        tracing_subscriber::fmt().with_max_level(tracing::Level::DEBUG).without_time().with_test_writer();
    let _printing = single.map(|_| tracing::subscriber::set_default(printer.finish()));
    let (mut seen, mut failures) = (HashSet::new(), Vec::new());
    for seed in seeds {
        let mut world = World::new(seed, None);
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| world.run()));
        if let Err(rule) = outcome.unwrap_or_else(|_| Err("a panic".to_owned())) {
            failures.push(format!("MILLSTREAM_SIM_SEED={seed}, at {} ms: {rule}", world.now));
        }
        seen.extend(world.seen);
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    // Without these events, the rules would prove little.
    for event in [
        "upgraded",
        "downgraded",
        "pattern updated",
        "removed",
        "removed while taking",
        "removed while revoking",
        "instance id in use",
        "commit with an earlier epoch",
        "commit of a zombie",
    ] {
        assert!(single.is_some() || seen.contains(event), "no run has {event:?}");
    }
}

#[test]
fn defects_are_found() {
    for (defect, rule) in [
        (Defect::NullConfirmsRevocation, "two owners"),
        (Defect::StopsWaiting, "two owners"),
        (Defect::LosesRecords, "an owner"),
        (Defect::NeedsNewestEpoch, "an owner can't commit"),
        (Defect::IgnoresEpoch, "a zombie has committed"),
        (Defect::MissesTopics, "no owner"),
    ] {
        let breaks =
            |seed| World::new(seed, Some(defect)).run().is_err_and(|broken| broken.starts_with(rule));
        assert!((0..SEEDS).any(breaks), "{defect:?} was not found");
    }
}
