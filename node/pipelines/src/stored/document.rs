//! The document that the metadata has for each pipeline: its file as it was applied, and the versions of its plugins.

use std::collections::{BTreeMap, BTreeSet};

use millstream_api::pipelines::ApplyRequest;
use millstream_base::gather::Gather as _;
use millstream_base::ids::BrokerId;
use millstream_runtime::grants::Grants;
use millstream_runtime::pipeline::{
    Pipeline, PipelineSpec, Plan, Problem, parse, parse_level_1, parse_planned, parse_yaml_1_1,
};
use millstream_runtime::stage::StoredName;
use serde::{Deserialize, Serialize};

use crate::backend::Snapshot;
use crate::stored::parsed::remembered;
use crate::versions::{Content, PluginVersions, Versions};

/// The kind of a pipeline's document in the metadata.
pub const PIPELINE: &str = "pipeline";
/// The kind of the document with a pipeline's pauses. It has the name of the pipeline.
pub const PAUSES: &str = "pipeline-pauses";
/// The kind of the document that asks a stage to close its windows. Its name is `PIPELINE/STAGE`, and its version is the number
/// of the flush.
pub(crate) const FLUSH: &str = "pipeline-flush";
/// The first line of a text that was applied as YAML 1.2. Older releases read YAML 1.1, and stored the text without
/// this line. It is a comment, because they refuse documents with additional fields.
const YAML_1_2: &str = "# applied as YAML 1.2\n";
/// The second line of a text that has the meaning of cluster level 2, in which more stages are repartitioned.
const LEVEL_2: &str = "# applied at level 2\n";

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PipelineDocument {
    /// The file's name, for messages.
    pub file: String,
    /// The text of the file, after the lines `YAML_1_2` and `LEVEL_2` if it was applied as that.
    pub text: String,
    /// The sha-256 of each plugin as it was applied last, by the path that the file names.
    pub plugins: BTreeMap<String, String>,
    /// The versions of each plugin. Empty in a document from before there were versions.
    #[serde(default)]
    pub versions: PluginVersions,
    /// The stored names of renamed parts, by their names in the file. Older releases refuse this field, and `was`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub stored_as: BTreeMap<String, StoredName>,
    /// `None` if the file was applied below cluster level 4, whose nodes refuse this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<Box<Plan>>,
    /// Only queries cause rebuilds, and they need cluster level 4, too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) rebuilding: Option<Rebuilding>,
    /// The ids that the inputs and outputs of its queries had when the file was applied.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) query_topics: BTreeMap<String, String>,
    /// The stages whose states come from a build, by their names in the file. They need not fit the stored states.
    #[serde(skip)]
    pub(crate) built: BTreeSet<String>,
    /// The checkpoint whose states they must fit instead.
    #[serde(skip)]
    pub(crate) built_from: Option<u64>,
}

/// The stages that must not run until their old states and results are deleted.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Rebuilding {
    /// The only node that may delete them.
    pub(crate) node: BrokerId,
    /// The reasons, by the names in the file.
    pub(crate) stages: BTreeMap<String, String>,
    /// The outputs whose rows are deleted.
    pub(crate) cleared: BTreeSet<String>,
}

/// The versions of the documents from which a new document was made. If these have changed, the new one is outdated.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Basis {
    /// The version of the document that is replaced; 0 if there was none.
    pub replaces: u64,
    /// The newest version of all pipelines' documents, if the new document was checked against the other pipelines.
    /// None if it changes only the versions of plugins, which does not affect other pipelines.
    pub newest: Option<u64>,
}

impl PipelineDocument {
    /// True if the stage with this name in the file gets a new state, in place or from a build.
    pub(crate) fn rebuilds(&self, stage: &str) -> bool {
        self.built.contains(stage)
            || self.rebuilding.as_ref().is_some_and(|rebuilding| rebuilding.stages.contains_key(stage))
    }

    /// Returns the pipeline without the stages that are rebuilt. Only the others must fit their stored states.
    pub(crate) fn continuing(&self, spec: &PipelineSpec, pipeline: &Pipeline) -> (PipelineSpec, Pipeline) {
        let mut spec = spec.clone();
        let mut pipeline = pipeline.clone();
        for rebuilt in spec.stages.extract_if(.., |stage| self.rebuilds(stage.name_in_file())) {
            pipeline.stages.retain(|stage| stage.name != rebuilt.name);
        }
        (spec, pipeline)
    }

    /// Returns the running version of the pipeline without the stages that a build replaces. `spec` is the new one.
    pub(crate) fn without_built(&self, spec: &PipelineSpec, mut running: PipelineSpec) -> PipelineSpec {
        let built = spec.stages.iter().filter(|stage| self.built.contains(&stage.name));
        let stored: Vec<StoredName> = built.map(|stage| stage.stored_name(&spec.name)).collect();
        let replaced = running.stages.iter().filter(|stage| stored.contains(&stage.stored_name(&spec.name)));
        let names: Vec<String> = replaced.map(|stage| stage.name.clone()).collect();
        running.stages.retain(|stage| names.iter().all(|name| name != stage.name_in_file()));
        running
    }

    /// Returns the grants that a plugin has in the file, and those that were approved since.
    pub fn grants(&self, plugin: &str) -> Grants {
        let granted = self.versions.get(plugin).and_then(|versions| versions.granted.clone());
        // A document from before there were versions has only the file.
        let of_file = || Some(self.spec().ok()?.plugins.into_iter().find(|of| of.name == plugin)?.grants);
        granted.or_else(of_file).unwrap_or_default()
    }

    /// Returns the document of a pipeline, and its version in the metadata; 0 if there is none.
    pub fn find(snapshot: &Snapshot, name: &str) -> (Result<Option<Self>, serde_json::Error>, u64) {
        match snapshot.document(PIPELINE, name) {
            None => (Ok(None), 0),
            Some(document) => (Self::read(document.bytes).map(Some), document.version),
        }
    }

    /// Returns all documents by name, with an error for each that can't be read.
    pub(crate) fn all(snapshot: &Snapshot) -> impl Iterator<Item = (&str, Result<Self, serde_json::Error>)> {
        snapshot.documents(PIPELINE).map(|(name, document)| (name, Self::read(document.bytes)))
    }

    /// Parses a document. Versions from before there were grants get those of the pipeline's file.
    pub(crate) fn read(bytes: &[u8]) -> Result<Self, serde_json::Error> {
        let mut document: Self = serde_json::from_slice(bytes)?;
        if document.versions.values().any(|versions| versions.granted.is_none()) {
            // A pipeline whose text can't be parsed does not run, so it needs no grants.
            for plugin in document.spec().map(|spec| spec.plugins).unwrap_or_default() {
                if let Some(versions) = document.versions.get_mut(&plugin.name) {
                    versions.adopt(&plugin.grants);
                }
            }
        }
        Ok(document)
    }

    /// Returns the pipeline that a document defines. Ignores everything else in it, which a newer release may have
    /// changed. None if the pipeline can't be read.
    pub fn spec_in(bytes: &[u8]) -> Option<PipelineSpec> {
        #[derive(Deserialize)]
        struct PipelineFile {
            file: String,
            text: String,
            #[serde(default)]
            stored_as: BTreeMap<String, StoredName>,
            plan: Option<Plan>,
        }
        let PipelineFile { file, text, stored_as, plan } = serde_json::from_slice(bytes).ok()?;
        Some(parse_stored(&file, &text, plan.as_ref()).ok()?.with_stored_names(&stored_as))
    }

    /// Returns the text as it was applied. The flag is true if an older release has given it another meaning.
    pub(crate) fn applied_text(&self) -> (&str, bool) {
        let text = self.text.strip_prefix(YAML_1_2).unwrap_or(&self.text);
        text.strip_prefix(LEVEL_2).map_or((text, true), |text| (text, false))
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("maps of strings and numbers are JSON")
    }

    pub fn spec(&self) -> Result<PipelineSpec, Vec<Problem>> {
        Ok(parse_stored(&self.file, &self.text, self.plan.as_deref())?.with_stored_names(&self.stored_as))
    }

    /// Returns the document for a file that is applied in the place of `before`. A plugin gets a new version if its
    /// file, configuration, limits or grants differ from those of the active version.
    pub(crate) fn applied(
        request: ApplyRequest,
        spec: &PipelineSpec,
        before: Option<&Self>,
        now_ms: i64,
    ) -> Self {
        let ApplyRequest { file, text, plugins } = request;
        let mut versions = PluginVersions::new();
        for plugin in &spec.plugins {
            // A plugin that was not uploaded gets no version. The check of the pipeline reports it.
            let Some(sha256) = plugins.get(&plugin.file) else { continue };
            let content = Content::of(plugin, sha256);
            let known = before.and_then(|before| before.versions.get(&plugin.name));
            let next = match known {
                None => Versions::first(content, now_ms),
                Some(known) => {
                    let mut next = known.clone();
                    next.apply(content, now_ms);
                    next
                }
            };
            versions.insert(plugin.name.clone(), next);
        }
        let level = if spec.level > 1 { LEVEL_2 } else { "" };
        let in_file = spec.stages.iter().filter(|stage| stage.name == stage.name_in_file());
        let stored_as =
            in_file.filter_map(|stage| Some((stage.name.clone(), stage.stored_as.clone()?))).gather();
        Self {
            file,
            text: format!("{YAML_1_2}{level}{text}"),
            plugins,
            versions,
            stored_as,
            plan: spec.plan.as_deref().cloned().map(Box::new),
            rebuilding: before.and_then(|before| before.rebuilding.clone()),
            query_topics: before.map(|before| before.query_topics.clone()).unwrap_or_default(),
            built: BTreeSet::new(),
            built_from: None,
        }
    }

    /// True if writing this document in the place of `stored` would change nothing but the name of its file. `shipped`
    /// are the components of this binary.
    pub(crate) fn is_stored_as(&self, stored: &Self, shipped: &BTreeSet<String>) -> bool {
        let mut written = Self { file: stored.file.clone(), ..self.clone() };
        written.versions.values_mut().for_each(|versions| versions.mark_shipped(shipped));
        written.to_bytes() == stored.to_bytes()
    }

    /// Returns the hashes of all plugins that may still be needed.
    pub(crate) fn hashes(self) -> impl Iterator<Item = String> {
        let versions = self.versions.into_values().flat_map(|plugin| {
            let waiting = plugin.waiting.map(|waiting| waiting.version);
            plugin.versions.into_iter().chain(waiting)
        });
        self.plugins.into_values().chain(versions.map(|version| version.sha256))
    }
}

/// Parses the text of a document. After an upgrade, a pipeline keeps its meaning until its file is applied again.
fn parse_stored(file: &str, text: &str, plan: Option<&Plan>) -> Result<PipelineSpec, Vec<Problem>> {
    remembered(file, text, plan, || match text.strip_prefix(YAML_1_2) {
        Some(text) => match (text.strip_prefix(LEVEL_2), plan) {
            (Some(text), Some(plan)) => parse_planned(file, text, plan),
            (Some(text), None) => parse(file, text),
            (None, _) => parse_level_1(file, text),
        },
        None => parse_yaml_1_1(file, text),
    })
}

/// Returns the changelog of a stage of an applied pipeline.
pub(crate) fn changelog_of(snapshot: &Snapshot, pipeline: &str, stage: &str) -> String {
    let spec =
        snapshot.document(PIPELINE, pipeline).and_then(|document| PipelineDocument::spec_in(document.bytes));
    let stored = spec.and_then(|spec| spec.stages.into_iter().find(|other| other.name == stage)?.stored_as);
    stored.unwrap_or_else(|| StoredName::new(pipeline, stage)).changelog()
}

#[cfg(test)]
mod tests {
    use millstream_runtime::grants::{Capability, Grants};

    use super::*;

    const TEXT: &str = "pipeline: p\nplugins:\n  f: {file: f.wasm, grants: {secrets: [token]}}\nsinks:\n  s: {from: in, \
                        plugin: f}\n";

    /// Returns a document as it was written before versions had grants.
    fn old() -> Vec<u8> {
        let version = serde_json::json!({
            "number": 1, "sha256": "a", "config": null, "limits": {}, "deployed_ms": 1, "taken_back": null
        });
        let versions = serde_json::json!({
            "versions": [version], "active": 1, "active_since_ms": 1, "previous": null, "canary": null
        });
        let document = serde_json::json!({
            "file": "p.yaml", "text": TEXT, "plugins": {"f.wasm": "a"}, "versions": {"f": versions}
        });
        serde_json::to_vec(&document).unwrap()
    }

    #[test]
    fn a_document_from_before_versions_had_grants_has_those_of_its_file() {
        let document = PipelineDocument::read(&old()).unwrap();
        let granted = Grants { secrets: ["token".to_owned()].into(), ..Grants::default() };
        assert_eq!(document.versions["f"].active().grants, granted);
        let again = PipelineDocument::read(&document.to_bytes()).unwrap();
        assert_eq!(again.versions, document.versions);
        // The same file, applied again, is the same version.
        let request = ApplyRequest {
            file: "p.yaml".to_owned(),
            text: TEXT.to_owned(),
            plugins: document.plugins.clone(),
        };
        let spec = document.spec().unwrap();
        let applied = PipelineDocument::applied(request, &spec, Some(&document), 2);
        assert_eq!(applied.versions, document.versions);
    }

    /// Symptom: after an upgrade, a pipeline did not start. Cause: its configuration had `yes`, which is text in
    /// YAML 1.2, and the plugin needed a boolean. Fix: the meaning changes only when the file is applied again.
    #[test]
    fn a_pipeline_of_an_older_release_keeps_its_meaning_until_it_is_applied() {
        let text = "pipeline: p\nplugins: {f: f.wasm}\nsinks: {s: {from: in, plugin: f, config: [yes]}}";
        let (file, text, plugins) = ("p.yaml".to_owned(), text.to_owned(), BTreeMap::new());
        let request = ApplyRequest { file, text, plugins };
        let ApplyRequest { file, text, plugins } = request.clone();
        let older = PipelineDocument {
            plan: None,
            rebuilding: None,
            query_topics: BTreeMap::new(),
            built: BTreeSet::new(),
            built_from: None,
            file,
            text,
            plugins,
            versions: PluginVersions::new(),
            stored_as: BTreeMap::new(),
        };
        let config = |spec: &PipelineSpec| spec.stages[0].plugins[0].config.clone().unwrap();
        let spec = older.spec().unwrap();
        assert_eq!(config(&spec), serde_json::json!([true]));
        assert_eq!(config(&PipelineDocument::spec_in(&older.to_bytes()).unwrap()), config(&spec));
        let applied = PipelineDocument::applied(request, &spec, Some(&older), 1);
        assert_eq!(config(&applied.spec().unwrap()), serde_json::json!(["yes"]));
    }

    #[test]
    fn an_aggregate_of_level_1_is_not_repartitioned_until_it_is_applied() {
        let text =
            "pipeline: p\nstages: {s: {from: a, to: b, plugin: builtin:aggregate, config: {by: shop}}}";
        let stages = |spec: PipelineSpec| {
            let request =
                ApplyRequest { file: "p.yaml".to_owned(), text: text.to_owned(), plugins: BTreeMap::new() };
            PipelineDocument::applied(request, &spec, None, 1).spec().unwrap().stages.len()
        };
        assert_eq!(parse_stored("p.yaml", &format!("{YAML_1_2}{text}"), None).unwrap().stages.len(), 1);
        assert_eq!(stages(parse_level_1("p.yaml", text).unwrap()), 1);
        assert_eq!(stages(parse("p.yaml", text).unwrap()), 2);
    }

    /// Symptom: while a cluster was half upgraded, records bypassed an ingest on a broker that had restarted, and the
    /// offsets of its pipeline could expire. Cause: the broker could not read the document of the newer release, and
    /// did not know of the pipeline. Fix: it knows every pipeline whose file it can read.
    #[test]
    fn the_pipeline_of_a_newer_document_is_known() {
        let newer = String::from_utf8(old()).unwrap().replacen('{', "{\"owner\": [\"b\"], ", 1);
        assert!(PipelineDocument::read(newer.as_bytes()).is_err());
        assert_eq!(PipelineDocument::spec_in(newer.as_bytes()).unwrap().name, "p");
        assert!(PipelineDocument::spec_in(b"{}").is_none());
    }

    #[test]
    fn a_waiting_version_is_still_needed_and_a_rejected_one_is_not() {
        let mut document = PipelineDocument::read(&old()).unwrap();
        let versions = document.versions.get_mut("f").unwrap();
        let content = Content { sha256: "b".to_owned(), ..versions.active().content() };
        versions.wait(content, [Capability::Files].into(), None, 2);
        let hashes = |document: &PipelineDocument| {
            document.clone().hashes().collect::<std::collections::BTreeSet<_>>()
        };
        assert_eq!(hashes(&document), ["a", "b"].map(str::to_owned).into());
        document.versions.get_mut("f").unwrap().reject(None).unwrap();
        assert_eq!(hashes(&document), ["a"].map(str::to_owned).into());
    }
}
