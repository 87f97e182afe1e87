//! `--update`: writes the actual outputs into a case. Only the lists that differ are rewritten. Their comments stay, and so do
//! the records that still fit. Nothing is saved unless the case then passes, and the rest of the file means the same.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use millstream_runtime::pipeline::yaml_options;
use serde_json::Value;

use super::case::{Step, parse};
use super::files::CaseFile;
use super::outline::Node;
use super::play::{Difference, Outcome, play, written_topics};
use super::prepare::{Prepared, Preparer};
use crate::cli::cases::records::Record;
use crate::cli::cases::values::as_comparable;
use crate::cli::cases::yaml;

/// The most records that are written into a list.
const RECORDS_MAX: usize = 1000;
const BY_HAND: &str =
    "its place in the file can't be changed safely, as in an anchor or an alias: change it by hand";

/// Runs a case, and records its outputs if they are its only problem. Returns true if it has changed the case.
pub(super) fn run(file: &mut CaseFile, at: usize, preparer: &mut Preparer) -> (Outcome, bool) {
    let mut changed = file.clone();
    let case = &file.cases[at];
    if !case.steps().any(Step::has_checks)
        && let Ok(prepared) = preparer.prepare(&file.pipeline, case)
    {
        let text = with_output(&file.text, at, case.steps().count() - 1, &last_topics(&prepared));
        // Otherwise the case fails, because it checks nothing.
        let _ = replace_text(&mut changed, text);
    }
    let mut outcome = play(&changed, at, preparer);
    if outcome.differences.is_empty() || outcome.differences.len() < outcome.problems.len() {
        return (outcome, false);
    }
    match record(&mut changed, at, &outcome.differences, preparer) {
        Ok(mut passed) => {
            // The notes say why there is no output, such as a window that is still open.
            if outcome.differences.iter().all(|difference| difference.actual.is_empty()) {
                passed.notes = outcome.notes;
            }
            *file = changed;
            (passed, true)
        }
        Err(reason) => {
            outcome.problems.push(format!("the output was not recorded: {reason}"));
            (outcome, false)
        }
    }
}

fn record(
    file: &mut CaseFile,
    at: usize,
    differences: &[Difference],
    preparer: &mut Preparer,
) -> Result<Outcome, String> {
    let (before, mut values) = (file.text.clone(), Vec::new());
    for difference in differences {
        let step = file.cases[at].steps().nth(difference.step).ok_or(BY_HAND)?;
        let expected = step.output.get(&difference.topic).cloned().flatten().unwrap_or_default();
        match &expected[..] {
            [Record { file: Some(name), .. }] => values.push(lines_of(file, name, difference)?),
            _ if expected.iter().any(|record| record.file.is_some()) => {
                return Err("a `file` must be the only entry of its list for that".to_owned());
            }
            _ if difference.actual.len() > RECORDS_MAX => {
                return Err(format!(
                    "more than {RECORDS_MAX} records belong into a file: write `[{{file: NAME}}]`"
                ));
            }
            _ => {
                let text = with_records(&file.text, at, difference, &expected);
                replace_text(file, text)?;
            }
        }
    }
    let unwritable = |path: &Path, error: io::Error| format!("can't write {}: {error}", path.display());
    let old_values: Vec<_> = values.iter().map(|(path, _)| (path, fs::read(path))).collect();
    let mut save_if_passed = || {
        values
            .iter()
            .try_for_each(|(path, lines)| save(path, lines).map_err(|error| unwritable(path, error)))?;
        let outcome = play(file, at, preparer);
        if !outcome.problems.is_empty() {
            return Err(
                "a second run differs again: if the output is random, compare only its other `fields`"
                    .to_owned(),
            );
        }
        if file.text != before {
            let saved =
                fs::read(&file.path).and_then(|old| save(&file.path, &encoded_like(&old, &file.text)));
            saved.map_err(|error| unwritable(&file.path, error))?;
        }
        Ok(outcome)
    };
    save_if_passed().inspect_err(|_| {
        // The first error is the one to report.
        for (path, old) in old_values {
            let _ = match old {
                Ok(bytes) => save(path, &bytes),
                Err(error) if error.kind() == io::ErrorKind::NotFound => fs::remove_file(path),
                Err(error) => Err(error),
            };
        }
    })
}

/// Returns the topics that are the results of a pipeline: those that sinks read, and those that no stage reads.
fn last_topics(prepared: &Prepared) -> Vec<String> {
    let read: BTreeSet<&str> =
        prepared.pipeline.stages.iter().flat_map(|stage| &stage.from).map(|topic| &**topic).collect();
    let written = written_topics(prepared).into_iter();
    written.filter(|topic| prepared.sunk.contains(*topic) || !read.contains(topic)).map(yaml::text).collect()
}

/// Returns the path and the new content of a file of expected values.
fn lines_of(file: &CaseFile, name: &Path, difference: &Difference) -> Result<(PathBuf, Vec<u8>), String> {
    let path = file.named(name);
    let inputs = file.cases.iter().flat_map(Step::steps).flat_map(|step| step.input.values().flatten());
    let inputs = inputs.filter_map(|record| Some(file.named(record.file.as_ref()?)));
    let mut others = inputs
        .chain([file.path.clone(), file.pipeline.clone()])
        .filter_map(|other| other.canonicalize().ok());
    if path.canonicalize().is_ok_and(|path| others.any(|other| other == path)) {
        return Err(format!("{} is an input, too", path.display()));
    }
    let mut lines = Vec::new();
    for stored in &difference.actual {
        let value =
            stored.record.value.as_ref().filter(|value| !value.contains(&b'\n') && !value.ends_with(b"\r"));
        lines.extend(value.ok_or("a value is null or has a line break, so a file of lines can't hold it")?);
        lines.push(b'\n');
    }
    Ok((path, lines))
}

/// Replaces the text of a file in memory, unless more than expected outputs would change.
fn replace_text(file: &mut CaseFile, text: Option<String>) -> Result<(), String> {
    fn remove_outputs(step: &mut Value) {
        match step {
            Value::Array(steps) => steps.iter_mut().for_each(remove_outputs),
            Value::Object(fields) => {
                fields.remove("output");
                fields.get_mut("then").into_iter().for_each(remove_outputs);
            }
            _ => {}
        }
    }
    let rest = |text: &str| {
        let mut value = serde_saphyr::from_str_with_options(text, yaml_options()).ok()?;
        remove_outputs(&mut value);
        Some(as_comparable(&value))
    };
    let text =
        text.filter(|text| rest(text).is_some_and(|after| Some(after) == rest(&file.text))).ok_or(BY_HAND)?;
    (file.cases, file.text) = (parse(&text).map_err(|_| BY_HAND)?, text);
    Ok(())
}

fn step_of(root: &Node, case: usize, step: usize) -> Option<&Node> {
    let case = if root.is_list { root.children.get(case)? } else { root };
    step.checked_sub(1).map_or(Some(case), |later| case.entry("then")?.1.children.get(later))
}

/// Returns the line end of a text, followed by an indentation.
fn new_line(text: &str, column: usize) -> String {
    format!("{}{}", if text.contains("\r\n") { "\r\n" } else { "\n" }, " ".repeat(column))
}

/// Returns the end of the line that has the byte `at`.
fn line_end(text: &str, at: usize) -> usize {
    text[at..].find(['\r', '\n']).map_or(text.len(), |end| at + end)
}

/// Gives a step an `output` with these topics, which have no records yet.
fn with_output(text: &str, case: usize, step: usize, topics: &[String]) -> Option<String> {
    let root = Node::of(text)?;
    let step = step_of(&root, case, step)?;
    let (first, last) = (step.children.first()?, step.children.last()?);
    let old = step.entry("output");
    let (start, end) = match old {
        Some((key, value)) => (key.bytes.start, value.bytes.end),
        None if step.is_flow => (last.bytes.end, last.bytes.end),
        None => (line_end(text, last.bytes.end), line_end(text, last.bytes.end)),
    };
    let (separator, output) = if step.is_flow {
        let topics: Vec<String> = topics.iter().map(|topic| format!("{topic}: null")).collect();
        (", ".to_owned(), format!("output: {{{}}}", topics.join(", ")))
    } else {
        let indent = new_line(text, first.column(text));
        let topics: String = topics.iter().flat_map(|topic| [&*indent, "  ", topic, ":"]).collect();
        (indent, format!("output:{topics}"))
    };
    Some([&text[..start], if old.is_some() { "" } else { &separator }, &output, &text[end..]].concat())
}

/// An entry of a list that is written.
#[derive(Default)]
struct Item<'a> {
    text: String,
    /// The comments on the lines before it, and the one behind it.
    above: Vec<&'a str>,
    behind: Option<&'a str>,
}

/// Replaces the expected records of a topic by the actual ones.
fn with_records(text: &str, case: usize, difference: &Difference, expected: &[Record]) -> Option<String> {
    let root = Node::of(text)?;
    let (_, output) = step_of(&root, case, difference.step)?.entry("output")?;
    let (key, list) = output.entry(&difference.topic)?;
    let (outer, inner) = (new_line(text, key.column(text)), new_line(text, key.column(text) + 2));
    // In a block, the rest of the last line is a comment or nothing.
    let end = if output.is_flow { list.bytes.end } else { line_end(text, list.bytes.end) };
    let mut comments = list.comments(text, key.bytes.end);
    comments.extend(
        text[list.bytes.end..end]
            .find('#')
            .map(|hash| (list.bytes.end + hash, text[list.bytes.end + hash..end].trim_end())),
    );
    let beside_key =
        comments.first().filter(|(at, _)| *at < line_end(text, key.bytes.end)).map(|(_, comment)| *comment);
    let comments = &comments[usize::from(beside_key.is_some())..];
    let indent = if output.is_flow { inner.clone() } else { format!("{inner}  ") };
    let (items, rest) = items(text, list, comments, difference, expected, &indent);
    let mut new = String::from(":");
    let is_short = output.is_flow && items.len() == 1 && comments.is_empty() && beside_key.is_none();
    if items.is_empty() || is_short {
        new += &format!(" [{}]", items.first().map_or("", |item| &item.text));
    } else if output.is_flow {
        new += " [";
    }
    new.extend(beside_key.map(|comment| format!("  {comment}")));
    for Item { text, above, behind } in items.iter().filter(|_| !is_short) {
        new.extend(above.iter().flat_map(|comment| [&*inner, comment]));
        new += &if output.is_flow { format!("{inner}{text},") } else { format!("{inner}- {text}") };
        new.extend(behind.map(|comment| format!("  {comment}")));
    }
    new.extend(rest.iter().flat_map(|comment| [&*inner, comment]));
    if output.is_flow && !items.is_empty() && !is_short {
        new += &format!("{outer}]");
    } else if output.is_flow && (beside_key.is_some() || !rest.is_empty()) {
        new += &outer;
    }
    Some([&text[..key.bytes.end], &new, &text[end..]].concat())
}

/// Returns the new entries of a list, and the comments that belong to none. Further lines of an entry begin with `indent`.
fn items<'a>(
    text: &str,
    list: &Node,
    comments: &[(usize, &'a str)],
    difference: &Difference,
    expected: &[Record],
    indent: &str,
) -> (Vec<Item<'a>>, Vec<&'a str>) {
    let old = if list.is_list { &list.children[..] } else { &[] };
    let is_kept = |of: usize| difference.owners.contains(&Some(of));
    // A record that has changed takes the comments of the next expected one that no longer fits.
    let mut replaced = (0..old.len()).filter(|of| !is_kept(*of));
    let origins: Vec<Option<usize>> =
        difference.owners.iter().map(|owner| owner.or_else(|| replaced.next())).collect();
    let mut items = Vec::new();
    for (stored, owner) in difference.actual.iter().zip(&difference.owners) {
        let kept = owner.and_then(|of| old.get(of)).and_then(|node| as_written(text, node, indent));
        let written = kept.or_else(|| Some(yaml::expected(&expected[(*owner)?])));
        items.push(Item {
            text: written.unwrap_or_else(|| yaml::actual(stored, expected)),
            ..Item::default()
        });
    }
    let mut rest = Vec::new();
    for &(at, comment) in comments {
        let of = old.iter().position(|node| at < line_end(text, node.bytes.end));
        let is_inside = |of: usize| old[of].bytes.contains(&at);
        if of.is_some_and(|of| is_inside(of) && is_kept(of) && as_written(text, &old[of], indent).is_some()) {
            continue;
        }
        match of.and_then(|of| Some((of, origins.iter().position(|origin| *origin == Some(of))?))) {
            Some((of, item)) if at >= old[of].bytes.end => items[item].behind = Some(comment),
            Some((_, item)) => items[item].above.push(comment),
            None => rest.push(comment),
        }
    }
    (items, rest)
}

/// Returns the text of an old entry, with a new indentation. None for a scalar, whose meaning can depend on that.
fn as_written(text: &str, node: &Node, indent: &str) -> Option<String> {
    let (written, column) = (text.get(node.bytes.clone())?, node.column(text));
    let is_block_scalar =
        text[..node.bytes.start].trim_end_matches(' ').ends_with('\n') || written.starts_with(['|', '>']);
    if node.children.is_empty() && (is_block_scalar || written.contains('\n')) {
        return None;
    }
    let mut lines = written.lines();
    let first = lines.next()?.to_owned();
    Some(lines.fold(first, |all, line| {
        all + indent + &line[line.bytes().take(column).take_while(|byte| *byte == b' ').count()..]
    }))
}

/// Encodes a text in the same way as the file that it was read from.
fn encoded_like(old: &[u8], text: &str) -> Vec<u8> {
    let utf16 = |bytes: fn(u16) -> [u8; 2]| {
        std::iter::once(0xfeff).chain(text.encode_utf16()).flat_map(bytes).collect()
    };
    match old {
        [0xff, 0xfe, ..] => utf16(u16::to_le_bytes),
        [0xfe, 0xff, ..] => utf16(u16::to_be_bytes),
        [0xef, 0xbb, 0xbf, ..] => format!("\u{feff}{text}").into(),
        _ => text.into(),
    }
}

/// Replaces a file as a whole, so that a full disk leaves the old one.
fn save(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let Ok(path) = path.canonicalize() else { return fs::write(path, bytes) };
    let permissions = fs::metadata(&path)?.permissions();
    if permissions.readonly() || !path.is_file() {
        return Err(io::Error::other("it is read-only, or not a regular file"));
    }
    let mut new = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(&path))?;
    new.write_all(bytes)?;
    new.as_file().set_permissions(permissions)?;
    new.as_file().sync_all()?;
    new.persist(&path).map(drop).map_err(|error| error.error)
}

#[cfg(test)]
mod tests {
    use millstream_runtime::runtime::StoredRecord;
    use millstream_runtime::trial::TrialRecord;

    use super::*;
    use crate::cli::cases::compare::pair;
    use crate::cli::cases::records::Actual;

    /// Records these values for the topic `t` of the first step.
    fn updated(text: &str, values: &[&str]) -> String {
        let expected = parse(text).unwrap()[0].output["t"].clone().unwrap_or_default();
        let stored = |value: &&str| StoredRecord {
            partition: 0,
            record: TrialRecord { value: Some(value.as_bytes().to_vec()), ..TrialRecord::default() },
        };
        let actual: Vec<_> = values.iter().map(stored).map(Actual::stored).collect();
        let difference =
            Difference { step: 0, topic: "t".to_owned(), owners: pair(&expected, &actual), actual };
        with_records(text, 0, &difference, &expected).unwrap()
    }

    #[test]
    fn comments_and_fitting_records_stay() {
        let before = "name: é\noutput:\n  t: # all\n  # first\n  - 'a#' # one\n  - value: b # two\n  - value:\n      n: 1 # in\n  - z # gone\n# end\n";
        let after = "name: é\noutput:\n  t:  # all\n    # first\n    - 'a#'  # one\n    - {value: c}  # two\n    - value:\n        n: 1  # in\n    # gone\n# end\n";
        assert_eq!(updated(before, &["a#", "c", "{\"n\":1}"]), after);
    }

    #[test]
    fn lists_in_brackets_and_missing_ones_are_written() {
        assert_eq!(
            updated("{name: n, output: {t: [a], u: []}}", &["b"]),
            "{name: n, output: {t: [{value: b}], u: []}}"
        );
        assert_eq!(updated("{name: n, output: {t: , u: []}}", &[]), "{name: n, output: {t: [] , u: []}}");
        assert_eq!(
            updated("name: n\r\noutput:\r\n  t:\r\nend: true", &["1"]),
            "name: n\r\noutput:\r\n  t:\r\n    - {value: 1}\r\nend: true"
        );
    }

    #[test]
    fn an_output_is_added_to_the_last_step() {
        let added = |text: &str, step| with_output(text, 0, step, &["t".to_owned()]).unwrap();
        assert_eq!(added("- name: n # x\n- name: m", 0), "- name: n # x\n  output:\n    t:\n- name: m");
        assert_eq!(
            added("name: n\nthen: [{end: true}]", 1),
            "name: n\nthen: [{end: true, output: {t: null}}]"
        );
    }
}
