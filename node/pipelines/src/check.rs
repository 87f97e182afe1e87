//! Checks a pipeline as a whole before it is applied or started: its file, its topics, its plugins, and the effects
//! that the change would have on state and outputs.

pub(crate) mod building;
mod canaries;
mod columns;
mod comparison;
pub(crate) mod copies;
pub(crate) mod diagnostics;
mod dropped_checks;
pub(crate) mod duplicates;
mod earlier_drops;
mod feeds;
pub(crate) mod known_topics;
mod later_readers;
mod left_rows;
mod legacy;
pub(crate) mod level;
pub(crate) mod losses;
mod new_grants;
pub(crate) mod new_topics;
mod old_states;
mod planning;
mod rebuilds;
mod schemas;
pub(crate) mod topic_updates;
mod undecoded;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millstream_api::pipelines::ApplyRequest;
use millstream_api::plan::PlanComponent;
use millstream_runtime::pipeline::{
    FoundColumns, PipelineSpec, Place, Problem, Severity, TopicCatalogue as _, Validated, World, parse,
    refuse_passwords, validate,
};
use millstream_runtime::state::UsedFormats;
use tokio_util::sync::CancellationToken;

pub(crate) use self::comparison::OF_CHECKPOINT;
use crate::backend::Snapshot;
use crate::check::building::Building;
use crate::check::diagnostics::Diagnostics;
use crate::check::duplicates::check_duplicates;
use crate::check::known_topics::{KnownTopics, MissingTopics};
use crate::check::level::{BelowLevel2, check_builtins, keep_builtins};
use crate::check::new_topics::end_other_versions;
use crate::check::topic_updates::{TopicDifference, differences};
use crate::check_queue::{CheckError, Checks};
use crate::client_ids::RESET_CLIENT_ID;
use crate::columns::{ColumnFinder, Inputs};
use crate::declared_schemas::DeclaredSchemas;
use crate::dependencies::Dependencies;
use crate::error::PipelineError;
use crate::offsets::has_records;
use crate::proposal::Proposal;
use crate::stage_topics;
use crate::stored::builds::{find_rebuilds, has_same_topics};
use crate::stored::document::{Basis, PIPELINE, PipelineDocument};
use crate::stored::renames::{check_stored_names, name_before, stored_names};
use crate::stored::{applied_specs, find_spec};
use crate::uploads::{Needed, Uploaded, Uploads};
use crate::versions::Versions;

/// Checks pipelines. A check changes nothing but the stored plugins.
pub(crate) struct Checker {
    pub(crate) node: Arc<Dependencies>,
    uploads: Arc<Uploads>,
    pub(crate) diagnostics: Arc<Diagnostics>,
    pub(crate) columns: ColumnFinder,
    pub(crate) checks: Checks,
    /// For applied pipelines whose plugins are all compiled. So a rollback waits for no compilation.
    pub(crate) quick_checks: Checks,
}

impl Checker {
    pub(crate) fn new(node: &Arc<Dependencies>, uploads: &Arc<Uploads>) -> Self {
        Self {
            node: Arc::clone(node),
            uploads: Arc::clone(uploads),
            diagnostics: Diagnostics::new(node, uploads),
            columns: ColumnFinder::new(node, uploads),
            checks: Checks::new(node.stop.clone()),
            quick_checks: Checks::new(node.stop.clone()),
        }
    }

    /// Checks a file that a client wants to apply.
    pub(crate) async fn checked_file(
        self: &Arc<Self>,
        request: ApplyRequest,
        options: FileOptions,
    ) -> Result<Checked, CheckError> {
        let inputs = self.inputs_of(&request, options.preview.clone()).await?;
        self.checked_with(request, options, &inputs).await
    }

    /// Does the same with the result of [`inputs_of`](Self::inputs_of), so that it waits for no captured server.
    pub(crate) async fn checked_with(
        self: &Arc<Self>,
        request: ApplyRequest,
        options: FileOptions,
        inputs: &Inputs,
    ) -> Result<Checked, CheckError> {
        if inputs.problems.iter().any(|problem| problem.severity == Severity::Error) {
            return Ok(Checked::refused(inputs.problems.clone()));
        }
        let options = FileOptions { found: inputs.found.clone(), ..options };
        let (updated, file) = (self.node.topics.update_for(&request).await, request.file.clone());
        let preview = options.preview.clone();
        let mut checked = self.checked(Wanted::File(request.clone()), options.clone()).await?;
        let building = options.building;
        if let Some(proposal) = self.choose_build(&mut checked, building).await {
            let options = FileOptions {
                built: proposal.parts.clone(),
                built_from: proposal.status.checkpoint,
                ..options
            };
            checked = self.checked(Wanted::File(request), options).await?;
            checked.add_build(proposal);
        }
        self.check_earlier_drops(&mut checked, building).await;
        add_problems(&mut checked.validated, inputs.problems.clone());
        let problems = match (updated, checked.document.as_ref().map(PipelineDocument::spec)) {
            (Err(error), _) => {
                let message = format!("can't read the topics of the cluster: {error}");
                let remedy = Some("try again when the cluster answers".to_owned());
                vec![Problem { severity: Severity::Error, file, place: Place::default(), message, remedy }]
            }
            (Ok(()), Some(Ok(spec))) => {
                let earlier = preview.as_ref().map_or(&[][..], |preview| &preview.earlier);
                let (schemas, mut problems) =
                    DeclaredSchemas::check(&*self.node.subjects, &spec, earlier).await;
                checked.schemas = schemas;
                problems.extend(
                    undecoded::check_decoding(&self.node.snapshot(), &*self.node.subjects, &spec).await,
                );
                problems.extend(
                    self.node.topics.check_pipeline(&spec, checked.validated.pipeline.as_ref()).await,
                );
                problems
            }
            (Ok(()), _) => Vec::new(),
        };
        add_problems(&mut checked.validated, problems);
        Ok(checked)
    }

    /// Checks a pipeline that was applied before, perhaps with other versions of its plugins. `read` is the version of
    /// the document that was read.
    pub(crate) async fn checked_document(
        self: &Arc<Self>,
        document: PipelineDocument,
        read: u64,
    ) -> Result<Checked, CheckError> {
        self.checked(Wanted::Document { document, read }, FileOptions::default()).await
    }

    /// Does the same for a client's change, which must fit the `formats` that the states have on all nodes.
    pub(crate) async fn checked_change(
        self: &Arc<Self>,
        document: PipelineDocument,
        read: u64,
        formats: BTreeMap<String, UsedFormats>,
    ) -> Result<Checked, CheckError> {
        self.checked(Wanted::Document { document, read }, FileOptions { formats, ..FileOptions::default() })
            .await
    }

    async fn checked(self: &Arc<Self>, wanted: Wanted, options: FileOptions) -> Result<Checked, CheckError> {
        if options.preview.is_none() {
            self.uploads.fetch(wanted.needed()).await;
        }
        let state = Arc::clone(self);
        let is_file = matches!(wanted, Wanted::File(_));
        let is_quick = !is_file && self.node.engine.has_compiled(&wanted.needed().running);
        let queue = if is_quick { &self.quick_checks } else { &self.checks };
        let mut checked = queue
            .run(move |stop| state.check(wanted, &options, stop).unwrap_or_else(Checked::refused))
            .await?;
        let mut of_topics = Vec::new();
        let spec = checked.document.as_ref().filter(|_| is_file).and_then(|document| document.spec().ok());
        if let (Some(spec), Some(document), Validated { pipeline: Some(pipeline), problems, .. }) =
            (spec, &mut checked.document, &mut checked.validated)
        {
            let mut warnings = Vec::new();
            if !checked.is_stored {
                match rebuilds::check_rebuilds(&self.node, &spec, document).await {
                    Ok(found) => warnings = found,
                    Err(error) => of_topics.push(error),
                }
            }
            warnings.extend(check_duplicates(&self.node, &spec, document).await);
            warnings.extend(left_rows::check(&self.node, &spec, document).await);
            for (warning, is_harm) in warnings {
                if is_harm {
                    checked.harms.push(problems.len());
                }
                problems.push(warning);
            }
            if let Some(before) = find_spec(&self.node.snapshot(), &spec.name) {
                let first = problems.len();
                let continued = document.without_built(&spec, before.clone());
                problems.extend(losses::check(&self.node, &continued, Some((&spec, pipeline))).await);
                if first < problems.len() && self.has_state(&before).await {
                    checked.harms.extend(first..problems.len());
                }
                for warning in dropped_checks::check(&self.node, &before, &spec).await {
                    checked.harms.push(problems.len());
                    problems.push(warning);
                }
                problems.extend(self.diagnostics.removal_warnings(&spec).await);
            }
            let snapshot = self.node.snapshot();
            for update in checked.topics.updates() {
                of_topics.extend(update.check(&self.node, &snapshot, &spec, pipeline).await);
            }
            of_topics.extend(later_readers::check(&snapshot, &spec));
        }
        add_problems(&mut checked.validated, of_topics);
        Ok(checked)
    }

    /// False if no stage of a pipeline has stored anything yet.
    async fn has_state(&self, spec: &PipelineSpec) -> bool {
        let cluster = self.node.cluster(RESET_CLIENT_ID);
        let changelogs: Vec<String> =
            spec.stages.iter().map(|of| of.stored_name(&spec.name).changelog()).collect();
        has_records(&self.node.snapshot(), &cluster, &changelogs).await
    }

    fn check(
        &self,
        wanted: Wanted,
        options: &FileOptions,
        stop: &CancellationToken,
    ) -> Result<Checked, Vec<Problem>> {
        let missing =
            if matches!(wanted, Wanted::File(_)) { MissingTopics::Refused } else { MissingTopics::Awaited };
        let snapshot = self.node.snapshot();
        let below = BelowLevel2::of(&*self.node.peers);
        let mut spec = wanted.spec(below.as_ref())?;
        let (mut kept, _compiled) = match &wanted {
            Wanted::File(request) => self
                .plan_file(&mut spec, request.clone(), &snapshot, options, stop)
                .map(|of| (of.problems, of.plugins))?,
            Wanted::Document { .. } => Default::default(),
        };
        let mut is_stored = false;
        let (mut document, basis, uploaded) = match wanted {
            Wanted::File(mut request) => {
                let names = stored_names(&spec, &snapshot);
                spec = spec.with_stored_names(&names);
                let added = self.uploads.add_builtins(&spec, &mut request.plugins, options.preview.is_none());
                added.map_err(|problem| vec![problem])?;
                let (before, replaces) = PipelineDocument::find(&snapshot, &spec.name);
                // A document that can't be read is replaced, like a missing one.
                let before = before.ok().flatten();
                kept.extend(keep_builtins(&*self.node.peers, &spec, before.as_ref(), &mut request.plugins));
                let uploaded = request.plugins.values().cloned().collect();
                let mut document =
                    PipelineDocument::applied(request, &spec, before.as_ref(), self.node.clock.wall_ms());
                kept.extend(end_other_versions(&*self.node.peers, before.as_ref(), &spec, &mut document));
                (document.built, document.built_from) = (options.built.clone(), options.built_from);
                is_stored = self.note_rebuilds(&snapshot, &spec, &mut document, before.as_ref());
                (document, Basis { replaces, newest: Some(snapshot.newest_document(PIPELINE)) }, uploaded)
            }
            Wanted::Document { document, read } => {
                (document, Basis { replaces: read, newest: None }, BTreeSet::new())
            }
        };
        below.map_or(Ok(()), |below| below.check_components(&spec, &document))?;
        let known = KnownTopics::new(snapshot, &*self.node.topics, missing);
        let (mut validated, topics) =
            self.check_parts(&spec, &document, known, options, stop).map_err(|problem| vec![problem])?;
        document.plan = validated.plan.take().or(document.plan);
        new_grants::check_level(&*self.node.peers, &spec, &document, &mut validated);
        // A pipeline that was applied before had its changelogs then.
        if let (Some(pipeline), MissingTopics::Refused) = (&validated.pipeline, missing) {
            let (spec, continuing) = document.continuing(&spec, pipeline);
            let problems = stage_topics::check(&self.node, &spec, &continuing);
            add_problems(&mut validated, problems);
        }
        if matches!(missing, MissingTopics::Refused) {
            add_problems(&mut validated, millstream_runtime::pipeline::unknown_tables(&spec));
        }
        kept.extend(schemas::check_level(&*self.node.peers, &spec, &document, validated.pipeline.as_ref()));
        add_problems(&mut validated, [check_builtins(&*self.node.peers, &spec, &document), kept].concat());
        if let Some(pipeline) = &validated.pipeline {
            let mut problems = self.compare_states((&spec, &document), pipeline, stop);
            problems.extend(self.check_canaries(&spec, &document, pipeline, stop));
            add_problems(&mut validated, problems);
        }
        let document = Some(document);
        Ok(Checked { validated, document, basis, uploaded, topics, is_stored, ..Checked::default() })
    }

    /// Notes the stages that a new document rebuilds. Returns true if the document is stored already.
    fn note_rebuilds(
        &self,
        snapshot: &Snapshot,
        spec: &PipelineSpec,
        document: &mut PipelineDocument,
        before: Option<&PipelineDocument>,
    ) -> bool {
        let is_same = before.is_some_and(|before| document.is_stored_as(before, &self.node.plugins.shipped));
        // A node that has begun to rebuild keeps that job, so that no two nodes delete topics.
        let busy = document.rebuilding.as_ref().map(|rebuilding| rebuilding.node);
        if is_same && busy.is_some() {
            return true;
        }
        document.rebuilding =
            find_rebuilds(snapshot, spec, &document.built, busy.unwrap_or(self.node.peers.own_id()));
        // The switch of a build must note the new ids. Otherwise each later `apply` would build again.
        is_same && document.rebuilding.is_none() && has_same_topics(snapshot, document)
    }

    /// Checks the parts of a pipeline against its topics, its plugins and the other pipelines.
    fn check_parts(
        &self,
        spec: &PipelineSpec,
        document: &PipelineDocument,
        mut topics: KnownTopics<'_>,
        FileOptions { update_topics, preview, formats, .. }: &FileOptions,
        stop: &CancellationToken,
    ) -> Result<(Validated, TopicFindings), Problem> {
        let lent = preview.as_ref().map(|preview| &preview.components);
        let plugins = Uploaded { uploads: &self.uploads, document, lent };
        // This comes first, because the checks below start all plugins of the pipeline.
        self.node.runtime.check_capacity(spec, &plugins)?;
        let mut others = applied_specs(&topics.snapshot);
        for earlier in preview.iter().flat_map(|preview| &preview.earlier) {
            others.retain(|other| other.name != earlier.name);
            others.push(earlier.clone().with_stored_names(&stored_names(earlier, &topics.snapshot)));
            topics.assume_applied(earlier, *update_topics);
        }
        others.retain(|other| other.name != spec.name);
        check_stored_names(spec, &others)?;
        let mut findings = TopicFindings {
            existing: BTreeSet::new(),
            differing: differences(&spec.topics, &topics),
            are_updated: *update_topics,
        };
        // A plan shows the differences as drift, and needs no warnings about them.
        if *update_topics || preview.is_some() {
            topics.assume_updated(&spec.topics);
        }
        let applied = find_spec(&self.node.snapshot(), &spec.name);
        let formats = |pipeline: &str, stage: &str| {
            if spec.stages.iter().any(|of| of.name == stage && document.rebuilds(of.name_in_file())) {
                return Default::default();
            }
            let before =
                applied.as_ref().and_then(|applied| name_before(applied, spec, stage)).unwrap_or(stage);
            let mut used = self.node.runtime.state_formats(pipeline, before);
            used.extend(formats.get(before).into_iter().flatten().cloned());
            used
        };
        let Dependencies { environment, engine, clock, .. } = &*self.node;
        let world = World { topics: &topics, others: &others, environment, formats: &formats };
        let validated = validate(spec, engine, &plugins, &world, clock, stop);
        let defined =
            validated.pipeline.iter().flat_map(|pipeline| &pipeline.topics).map(|topic| &topic.name);
        findings.existing = defined.filter(|topic| topics.partitions_of(topic).is_some()).cloned().collect();
        Ok((validated, findings))
    }
}

/// Adds problems to a check. An error among them refuses the pipeline.
pub(crate) fn add_problems(validated: &mut Validated, problems: Vec<Problem>) {
    validated.pipeline.take_if(|_| problems.iter().any(|problem| problem.severity == Severity::Error));
    validated.problems.extend(problems);
}

/// The way in which a file is checked.
#[derive(Clone, Default)]
pub(crate) struct FileOptions {
    /// True if existing topics are changed to match the file.
    pub(crate) update_topics: bool,
    pub(crate) preview: Option<Arc<Preview>>,
    /// The columns of the topics that its queries read. The check fills them in.
    pub(crate) found: BTreeMap<String, FoundColumns>,
    pub(crate) building: Building,
    /// By stage, the formats in its state on all nodes. The check adds those of this node.
    pub(crate) formats: BTreeMap<String, UsedFormats>,
    /// The stages that are built beside the running version, and their checkpoint. The check fills them in.
    pub(crate) built: BTreeSet<String>,
    pub(crate) built_from: Option<u64>,
}

/// The additions to a check that stores nothing, not even plugins.
pub(crate) struct Preview {
    /// Plugins that were not uploaded, by their hashes.
    pub(crate) components: BTreeMap<String, PlanComponent>,
    /// Pipelines that count as applied.
    pub(crate) earlier: Vec<PipelineSpec>,
}

/// The state of the topics that a file defines.
#[derive(Default)]
pub(crate) struct TopicFindings {
    pub(crate) existing: BTreeSet<String>,
    pub(crate) differing: Vec<TopicDifference>,
    /// True if those that differ are changed to match the file.
    pub(crate) are_updated: bool,
}

impl TopicFindings {
    pub(crate) fn updates(&self) -> &[TopicDifference] {
        if self.are_updated { &self.differing } else { &[] }
    }
}

/// The pipeline that is to be checked.
enum Wanted {
    /// A file that a client applies.
    File(ApplyRequest),
    /// A pipeline that was applied before, perhaps with other versions of its plugins. `read` is the version of the
    /// document that was read.
    Document { document: PipelineDocument, read: u64 },
}

impl Wanted {
    /// Returns the plugins that the pipeline needs to run.
    fn needed(&self) -> Needed {
        match self {
            // Before the file is checked, it is not known which of these plugins ship with a binary.
            Self::File(request) => {
                let hashes: BTreeSet<String> = request.plugins.values().cloned().collect();
                Needed { running: hashes.clone(), hashes, shipped: BTreeSet::new() }
            }
            Self::Document { document, .. } => {
                let running = document.versions.values().flat_map(Versions::running);
                Needed {
                    running: running.map(|version| version.sha256.clone()).collect(),
                    hashes: document.clone().hashes().collect(),
                    shipped: document.versions.values().flat_map(|of| of.shipped.iter().cloned()).collect(),
                }
            }
        }
    }

    fn spec(&self, below: Option<&BelowLevel2>) -> Result<PipelineSpec, Vec<Problem>> {
        if let Self::File(request) = self {
            refuse_passwords(&request.file, &request.text)?;
        }
        match (self, below) {
            (Self::File(request), None) => parse(&request.file, &request.text),
            (Self::File(request), Some(below)) => below.parse(&request.file, &request.text),
            (Self::Document { document, .. }, _) => document.spec(),
        }
    }
}

/// The result of a check.
#[derive(Default)]
pub(crate) struct Checked {
    pub(crate) validated: Validated,
    /// The document to write, if the pipeline could be parsed.
    pub(crate) document: Option<PipelineDocument>,
    pub(crate) basis: Basis,
    /// The plugins that a client uploaded for this change. Other brokers may lack them, or have damaged copies or
    /// copies without a signature.
    pub(crate) uploaded: BTreeSet<String>,
    pub(crate) topics: TopicFindings,
    /// Empty for a pipeline that was applied before.
    pub(crate) schemas: DeclaredSchemas,
    /// True if the document that is replaced has the same text and the same plugins.
    pub(crate) is_stored: bool,
    /// The indexes of the warnings about outputs that the change duplicates or loses.
    pub(crate) harms: Vec<usize>,
    /// The build that must be done before the document is stored.
    pub(crate) build: Option<Proposal>,
}

impl Checked {
    /// Turns the warnings about duplicated and lost outputs into errors.
    pub(crate) fn refuse_harms(&mut self) {
        for at in &self.harms {
            let problem = &mut self.validated.problems[*at];
            problem.severity = Severity::Error;
            problem.remedy.get_or_insert_default().push_str("; or accept this with --force");
            self.validated.pipeline = None;
        }
    }

    /// Returns an error if the file would replace another version of its pipeline than the one that its author has seen.
    pub(crate) fn require_version(&self, seen: Option<u64>) -> Result<(), PipelineError> {
        let (Some(pipeline), Some(seen)) = (&self.validated.pipeline, seen) else { return Ok(()) };
        let change = match (seen, self.basis.replaces) {
            (seen, stored) if seen == stored => return Ok(()),
            (0, _) => "exists already",
            (_, 0) => "was deleted since its file was read",
            _ => "was changed since its file was read",
        };
        Err(PipelineError::OtherVersion { pipeline: pipeline.name.clone(), change })
    }

    fn refused(problems: Vec<Problem>) -> Self {
        Self { validated: Validated { problems, ..Validated::default() }, ..Self::default() }
    }
}
