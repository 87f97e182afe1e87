//! `builtin:files`, `builtin:file-sink`, and the grants of directories.

use std::collections::BTreeSet;

use super::*;

const PIPELINE: &str = "\
pipeline: copy
topics: {lines: {partitions: 2}}
plugins:
  read:
    file: builtin:files
    config: {pattern: \"**/*.log\", follow: true}
    grants: {read: {logs: logs}}
  save:
    file: builtin:file-sink
    config: {name: \"by/{header.file}\", columns: [n], roll_bytes: 4KiB, roll_ms: 1h}
    grants: {write: {out: OUT}}
sources:
  read: {plugin: read, to: lines}
sinks:
  save: {from: lines, plugin: save}
";

/// Returns the numbers in the finished files, sorted.
fn finished(dir: &Path) -> Vec<u32> {
    let mut numbers = Vec::new();
    for entry in fs::read_dir(dir).into_iter().flatten() {
        let text = fs::read_to_string(entry.expect("it can be listed").path()).expect("it is a file");
        let rows = text.strip_prefix("n\n").expect("it has the header line");
        numbers.extend(rows.lines().map(|row| row.parse::<u32>().expect("a whole row")));
    }
    numbers.sort_unstable();
    numbers
}

#[test]
fn each_line_reaches_a_file_once_although_the_node_is_killed() {
    const LINES: u32 = 5000;
    let (dir, file) = pipeline_file(&PIPELINE.replace("OUT", "out"));
    let add = |round: u32| {
        let lines: String =
            (round * LINES..(round + 1) * LINES).map(|n| format!("{{\"n\":{n}}}\n")).collect();
        fs::create_dir_all(dir.path().join("logs/a")).expect("it can be made");
        fs::write(dir.path().join(format!("logs/a/{round}.log")), lines).expect("it can be written");
    };
    add(0);
    let settings = Settings::default().with("plugin.files.dirs", &text(dir.path()));
    let node = Node::start_with(settings.with("plugin.write.dirs", &text(dir.path())));
    succeed(&apply(&node, &file));
    let out = dir.path().join("out/by");
    assert!(until(|| !finished(&out).is_empty()), "{:#}\n{}", status(&node), node.stderr());
    add(1);
    let node = node.kill().start();
    // Only the stop publishes the files that are not full.
    let is_done = || {
        let partitions =
            fs::read_dir(dir.path().join("out/.millstream/copy.save")).into_iter().flatten().flatten();
        let files = partitions.flat_map(|partition| fs::read_dir(partition.path())).flatten().flatten();
        let unfinished: String = files.flat_map(|file| fs::read_to_string(file.path())).collect();
        let numbers = unfinished.lines().filter_map(|row| row.parse().ok()).chain(finished(&out));
        numbers.collect::<BTreeSet<u32>>().len() == 2 * LINES as usize
    };
    assert!(until(is_done), "{:#}\n{}", status(&node), node.stderr());
    assert!(node.stop().status.success());
    assert!(finished(&out).into_iter().eq(0..2 * LINES));
}

#[test]
fn a_directory_to_write_must_be_allowed_by_the_node() {
    let refusal = |node: &Node, out: &str| {
        let (_dir, file) = pipeline_file(&PIPELINE.replace("OUT", out));
        let ended = apply(node, &file);
        assert_eq!(ended.status.code(), Some(1), "{out}");
        ended.stderr
    };
    assert!(refusal(&Node::start(), "out").contains("in the node's plugin.write.dirs"));
    let allowed = TempDir::new().expect("a temporary directory");
    std::os::unix::fs::symlink("..", allowed.path().join("link")).expect("it can be made");
    let settings = Settings::default().with("plugin.write.dirs", &text(allowed.path()));
    let node = Node::start_with(settings.with("plugin.secrets.dir", &text(&allowed.path().join("secrets"))));
    for (out, expected) in [
        ("../out", "contains \"..\""),
        ("/out", "is outside"),
        ("link/out", "symbolic link"),
        ("secrets/out", "belongs to the node"),
    ] {
        let said = refusal(&node, out);
        assert!(said.contains(expected), "{out}: {said}");
    }
}
