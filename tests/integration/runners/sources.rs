//! Sources that deliver exactly once.

use millstream_runtime::runner::POSITIONS_TOPIC;

use super::*;

/// Returns a source that sends the lines of a file, and then saves its position.
fn source(fixture: &Fixture) -> StageSpec {
    let mut source = fixture.sink("", OnError::Stop);
    source.runner = Some(RunnerSpec { kind: RunnerKind::Source, queue: None });
    (source.from, source.group) = (Vec::new(), String::new());
    source.plugins[0].config = r#"{"file": "lines"}"#.to_owned();
    source.plugins[0].grants.files.insert("lines".to_owned(), "lines.txt".to_owned());
    source
}

/// After these errors, a source does not know whether its messages are written. The first one occurs after the commit
/// has taken effect, the second one before. If the plugin just tried again, its messages would be there twice, or
/// missing.
#[tokio::test]
async fn a_source_learns_from_its_position_which_messages_are_written() {
    let dir = tempfile::tempdir().expect("there is room");
    std::fs::write(dir.path().join("lines.txt"), "a\nb\n").expect("there is room");
    let reason = "the answer was lost".to_owned();
    for error in [PortError::Undecided(reason.clone()), PortError::Fenced(reason)] {
        let environment = Environment::new(None, vec![dir.path().to_owned()]);
        let fixture = Fixture::with(test_plugins::FILE_LINES, environment);
        fixture.cluster.create_topic(POSITIONS_TOPIC, 1);
        fixture.cluster.fail_commits([error]);
        fixture.apply(source(&fixture)).await;
        fixture
            .until("the source has read its file", |fixture| {
                fixture.runtime.run_states()[0] == StageState::Finished
            })
            .await;
        assert_eq!(fixture.values("out"), ["a", "b"]);
        fixture.runtime.shutdown().await;
    }
}
