//! The file of an applied pipeline, for a client that wants to change it.

use std::collections::{BTreeMap, BTreeSet};

use millstream_api::pipelines::AppliedFile;
use millstream_base::gather::Gather as _;
use millstream_runtime::passwords::hide_passwords;
use millstream_runtime::pipeline::{BUILTIN, refuse_passwords};

use crate::stored::document::PipelineDocument;

const OLDER_MEANING: &str = "an older release has applied this text, and may read it differently: `yes` and `no` are text \
    now, and more stages are repartitioned; check the plan before you apply it";
const HAS_PASSWORD: &str =
    "a URL in this text had a password, which is hidden: use a secret in its place before you apply the text";

/// `version` is that of the document.
pub(crate) fn applied_file(document: &PipelineDocument, version: u64) -> AppliedFile {
    let (text, is_older) = document.applied_text();
    // Only older releases have accepted a password outside of comments.
    let has_password = refuse_passwords(&document.file, text).is_err();
    let text = if has_password { hide_passwords(text).into_owned() } else { hide_in_comments(text) };
    let warnings = [(is_older, OLDER_MEANING), (has_password, HAS_PASSWORD)];
    let mut plugins = document.plugins.clone();
    plugins.retain(|file, _| !file.starts_with(BUILTIN));
    AppliedFile {
        file: document.file.clone(),
        text,
        deployed: deployed(document, &plugins),
        plugins,
        pipeline_version: version,
        plan: document.plan.as_ref().and_then(|plan| serde_json::to_string(plan).ok()),
        warnings: warnings.into_iter().filter(|(holds, _)| *holds).map(|(_, text)| text.to_owned()).collect(),
    }
}

/// Leaves values alone, because several of them in one line can look like a URL with a password.
fn hide_in_comments(text: &str) -> String {
    let hide = |line: &str| {
        let is_comment = |at: &usize| *at == 0 || line[..*at].ends_with(char::is_whitespace);
        let start = line.match_indices('#').map(|(at, _)| at).find(is_comment).unwrap_or(line.len());
        format!("{}{}", &line[..start], hide_passwords(&line[start..]))
    };
    text.split_inclusive('\n').map(hide).collect()
}

/// Returns the component that runs in the place of each applied one, by the path in the file.
fn deployed(document: &PipelineDocument, applied: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let plugins = document.spec().map(|spec| spec.plugins).unwrap_or_default();
    let replacement = |(file, sha256): (&String, &String)| {
        let users = plugins.iter().filter(|plugin| plugin.file == *file);
        let versions = users.filter_map(|plugin| document.versions.get(&plugin.name));
        let mut running: BTreeSet<&String> = versions.map(|versions| &versions.active().sha256).gather();
        let only = running.pop_first().filter(|only| running.is_empty() && *only != sha256)?;
        Some((file.clone(), only.clone()))
    };
    applied.iter().filter_map(replacement).gather()
}

#[cfg(test)]
mod tests {
    use millstream_api::pipelines::ApplyRequest;
    use millstream_runtime::pipeline::parse;

    use super::*;
    use crate::versions::Content;

    fn document(text: &str) -> PipelineDocument {
        let plugins = ["one.wasm", "two.wasm", "builtin:jq"].map(|file| (file.to_owned(), "old".to_owned()));
        let request =
            ApplyRequest { file: "p.yaml".to_owned(), text: text.to_owned(), plugins: plugins.into() };
        PipelineDocument::applied(request, &parse("p.yaml", text).unwrap(), None, 1)
    }

    #[test]
    fn a_deployed_component_is_named_if_all_plugins_of_its_path_run_it() {
        let text = "pipeline: p\nplugins: {a: one.wasm, b: two.wasm, c: two.wasm}\n\
                    stages: {s: {from: in, plugins: [a, b, c, builtin:jq], to: out}}\n";
        let mut document = document(text);
        for plugin in ["a", "b", "jq"] {
            let versions = document.versions.get_mut(plugin).unwrap();
            versions.deploy(Content { sha256: "new".to_owned(), ..versions.active().content() }, 2);
        }
        let file = applied_file(&document, 7);
        assert_eq!((file.text.as_str(), file.pipeline_version, file.warnings.len()), (text, 7, 0));
        assert_eq!(Vec::from_iter(file.plugins.keys()), ["one.wasm", "two.wasm"]);
        assert_eq!(file.deployed, [("one.wasm".to_owned(), "new".to_owned())].into());
    }

    #[test]
    fn passwords_are_hidden_and_values_stay() {
        let text = |config: &str, comment: &str| {
            format!(
                "pipeline: p\r\nviews: {{v: {{from: in, plugin: builtin:jq, config: {config}}}}} # {comment}"
            )
        };
        let values = "[http://host:80,me@mail.org]";
        let file = applied_file(&document(&text(values, "http://me:hunter2@host")), 1);
        assert_eq!((file.text, file.warnings.len()), (text(values, "http://me:[secret]@host"), 0));
        let older =
            PipelineDocument { text: text("'http://me:hunter2@host'", ""), ..document(&text("1", "")) };
        let file = applied_file(&older, 1);
        assert_eq!(file.text, text("'http://me:[secret]@host'", ""));
        assert_eq!(file.warnings, [OLDER_MEANING, HAS_PASSWORD]);
    }
}
