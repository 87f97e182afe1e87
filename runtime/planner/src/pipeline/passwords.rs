//! Refuses a file that has a password in a URL. Comments don't count: the node never shows them.

use super::node::{self, Node, Value};
use super::problem::{Place, Problem, Problems};
use super::yaml::yaml_options;
use crate::passwords::has_password;

/// Tells the user what to write instead of a password in a URL.
pub const PASSWORD_REMEDY: &str = "remove USER:PASSWORD@ from the URL, store the password in a file NAME in the node's \
    plugin.secrets.dir, and add \"grants: {secrets: [NAME]}\" to the plugin; http-poll and webhook then take \
    \"basic_auth: {user: USER, password: {secret: NAME}}\"";

/// Returns an error for each line with a password in a URL. This is only for files that are applied: a stored pipeline
/// must still start. Other mistakes are left to the parser.
pub fn refuse_passwords(file: &str, text: &str) -> Result<(), Vec<Problem>> {
    let mut places = Vec::new();
    if let Some(root) = node::parse(text, yaml_options(), &mut Problems::new("")) {
        collect(&root, &mut places);
    }
    places.sort_unstable();
    places.dedup_by_key(|place| place.line);
    let mut problems = Problems::new(file);
    for place in places {
        problems.error(place, "a URL contains a password", Some(PASSWORD_REMEDY.to_owned()));
    }
    if problems.list.is_empty() { Ok(()) } else { Err(problems.list) }
}

fn collect(node: &Node, places: &mut Vec<Place>) {
    match &node.value {
        Value::String(text) if has_password(text) => places.push(node.place),
        Value::List(nodes) => nodes.iter().for_each(|node| collect(node, places)),
        Value::Map(entries) => {
            for (key, node) in entries {
                places.extend(has_password(&key.name).then_some(key.place));
                collect(node, places);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_refused_in_any_key_or_value_and_is_not_shown() {
        for line in [
            "plugins: {a: {config: {urls: [{to: 'postgres://me:hunter2@db'}]}}}",
            "plugins: {a: {grants: {http: ['https://me:hunter2@host']}}}",
            r#"sinks: {a: {config: {url: "http:\/\/me:hunter2\x40host"}}}"#,
            "plugins: {a: {config: {'http://me:hunter2@host': 1}}}",
        ] {
            let problems = refuse_passwords("p.yaml", &format!("pipeline: p\n{line}\n")).unwrap_err();
            let [problem] = &problems[..] else { panic!("{problems:?}") };
            let shown = problem.to_string();
            assert!(shown.starts_with("p.yaml:2:") && shown.contains("{secret: NAME}"), "{shown}");
            assert!(!shown.contains("hunter2"), "{shown}");
        }
        for text in ["url: http://host:80/me@mail.org", "a: b # not http://USER:PASSWORD@host"] {
            assert_eq!(refuse_passwords("p.yaml", text), Ok(()));
        }
    }
}
