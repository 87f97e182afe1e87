//! A sink that is stopped or replaced between a poll and its commit.

use super::*;

#[tokio::test]
async fn an_orderly_end_of_a_sink_repeats_nothing() {
    let values = ["a", "b", "c", "d", "e", "f", "g", "h"];
    let fixture = Fixture::new();
    // The same policy swaps the plugin. Another one stops the sink, as a pause does.
    for (round, on_error) in [OnError::Stop, OnError::Skip].into_iter().enumerate() {
        fixture.append("in", 0, &values);
        fixture.apply(fixture.sink("unhurried", OnError::Stop)).await;
        fixture.until("it has begun", |fixture| fixture.values("out").len() > 8 * round).await;
        fixture.apply(fixture.sink("copy", on_error)).await;
        fixture.until_committed(0, 8 * (round as i64 + 1)).await;
        fixture.runtime.remove("test").await;
        assert_eq!(fixture.values("out"), values.repeat(round + 1));
    }
}
