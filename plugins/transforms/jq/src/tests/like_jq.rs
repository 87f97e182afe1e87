//! Compares the outputs of programs with those of jq 1.7, which are in `answers.txt`.

use std::process::Command;
use std::{env, fs};

use super::*;

const ANSWERS: &str = include_str!("answers.txt");
const ARROW: &str = "  =>";

/// Returns the outputs, each after a blank. A record with an error has no outputs.
fn our_answer(program: &str, input: &str) -> String {
    match Harness::<Jq>::new(&json!({"program": program}).to_string()) {
        Ok(mut harness) => match harness.run([input]).unwrap() {
            outcome if outcome.rejected.is_empty() => {
                values(&outcome).iter().map(|value| format!(" {value}")).collect()
            }
            outcome if outcome.outputs.is_empty() => " error".to_owned(),
            outcome => format!(" {outcome:?}"),
        },
        Err(error) => format!(" {error:?}"),
    }
}

fn answer_of(jq: &str, program: &str, input: &str) -> String {
    let script = r#"printf %s "$2" | TZ=UTC "$0" -c " $1""#;
    let ended = Command::new("sh").args(["-c", script, jq, program, input]).output().unwrap();
    match ended.status.code() {
        Some(0) => String::from_utf8(ended.stdout).unwrap().lines().map(|line| format!(" {line}")).collect(),
        Some(5) => " error".to_owned(),
        _ => panic!("{program}: {}", String::from_utf8_lossy(&ended.stderr)),
    }
}

#[test]
fn programs_have_the_outputs_of_jq() {
    let jq = env::var("MILLSTREAM_JQ").ok();
    let mut input = "";
    let mut table = String::new();
    let mut differences = Vec::new();
    for line in ANSWERS.lines() {
        input = line.strip_prefix("input ").unwrap_or(input);
        if line.is_empty() || line.starts_with('#') || line.starts_with("input ") {
            table += &format!("{line}\n");
            continue;
        }
        let (program, recorded) = line.split_once(ARROW).unwrap_or((line, " no answer"));
        let expected = jq.as_ref().map_or_else(|| recorded.to_owned(), |jq| answer_of(jq, program, input));
        let ours = our_answer(program, input);
        if ours != expected {
            differences.push(format!("{program}\n  jq:  {expected}\n  ours:{ours}"));
        }
        table += &format!("{program}{ARROW}{expected}\n");
    }
    if jq.is_some() {
        fs::write(concat!(env!("CARGO_MANIFEST_DIR"), "/src/tests/answers.txt"), table).unwrap();
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
