//! The loop of a run. It looks at the node's status, and does what is due: reports, changes of files, back-pressure, and
//! the end of the input.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal as _};
use std::time::Duration;

use millstream_api::pipelines::ApplyOutcome;
use millstream_api::route;
use millstream_api::stage::Stage;
use millstream_api::status::Status;

use super::ending::{Ending, Look};
use super::files::{Applier, Files, stdin_of};
use super::offsets::Kafka;
use super::parts::{Kind, Part, Parts};
use super::progress::Progress;
use super::stdin::Stdin;
use super::stdout::Stdout;
use super::summary::{Row, Summary};
use super::{RunArgs, flow_control};
use crate::admin::client::{AdminClient, report_warnings};
use crate::input::pipeline_file::PipelineFile;
use crate::terminal::clock::Stopwatch;
use crate::terminal::failure::Failure;
use crate::terminal::interrupt::Interrupt;
use crate::terminal::output::{Output, print_error, remark};

/// The pause between two looks is a quarter of the time since a part has advanced, within these bounds.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(50);
/// The pause between two looks of a worker. Each look sends queries to the other workers through the cluster.
const PAUSE_SHARED: Duration = Duration::from_millis(500);
/// The time between two looks at the files.
const WATCH_SECONDS: f64 = 0.15;
/// A temporary node deletes the records that have passed each time that its parts have read this much more.
const TRIM_BYTES: u64 = 256 * 1024 * 1024;

pub(super) struct Session<'a> {
    args: &'a RunArgs,
    is_json: bool,
    files: Files,
    applier: Applier<'a>,
    client: &'a AdminClient,
    kafka: Kafka,
    parts: Parts,
    ending: Ending,
    stdin: Option<Stdin>,
    stdouts: Vec<Stdout>,
    stdin_failure: Option<Failure>,
    status: Status,
    /// The bytes that the parts had read at the last trimming.
    trimmed_bytes: u64,
}

impl<'a> Session<'a> {
    /// Applies the files, and begins to read stdin.
    pub(super) fn start(
        args: &'a RunArgs,
        is_json: bool,
        mut files: Files,
        applier: Applier<'a>,
        kafka: Kafka,
    ) -> Result<Self, Failure> {
        let parts = Parts::of(files.loaded().map(|file| &file.spec));
        let held = Ending::new(&parts, args.until_end).held(&parts);
        // No pipeline begins before all files have been accepted.
        let begins_paused = !applier.node.is_shared && (!held.is_empty() || files.loaded().count() > 1);
        let paused = begins_paused && applier.pause_ahead(&files)?;
        let outcomes = match (applier.node.is_applied, applier.node.is_shared) {
            (true, _) => Vec::new(),
            (false, false) => applier.apply_all(&files)?,
            // Other workers may be running the pipeline, so only the stages that wait for tables are paused.
            (false, true) => applier.holding(&held, || applier.apply_all(&files))?,
        };
        files.adopt_plans(applier.client)?;
        let parts = Parts::of(files.loaded().map(|file| &file.spec));
        let ending = Ending::new(&parts, args.until_end);
        // The plan may have moved the tables of a stage before its shuffle.
        for (at, part) in parts.0.iter().enumerate().filter(|_| applier.node.is_shared) {
            if !ending.is_held(at) && held.iter().any(|held| held.is_named_as(part)) {
                applier.client.call(&route::ResumeStage::request(&part.pipeline, &part.name))?;
            }
        }
        // The last run with this data directory has paused its pipelines.
        let was_paused =
            !applier.node.is_shared && outcomes.iter().any(|outcome| !outcome.stages.paused.is_empty());
        let mut session = Self {
            args,
            is_json,
            files,
            client: applier.client,
            applier,
            kafka,
            parts,
            ending,
            stdin: None,
            stdouts: Vec::new(),
            stdin_failure: None,
            status: Status::default(),
            trimmed_bytes: 0,
        };
        if paused || was_paused {
            session.resume()?;
        }
        session.connect()?;
        Ok(session)
    }

    /// Runs until the end of the input or Ctrl-C, and prints the summary.
    pub(super) fn run(mut self, interrupt: &Interrupt, output: &mut Output) -> Result<(), Failure> {
        let watch = Stopwatch::start();
        let followed = self.follow(interrupt, &watch);
        let mut rows = self.rows();
        let stopped = self.stop(&mut rows);
        let mut errors: Vec<String> = rows.iter().filter_map(|row| row.failure.clone()).collect();
        errors.append(&mut self.ending.failures);
        errors.extend(self.stdin_failure.as_ref().map(ToString::to_string));
        match followed.and(stopped) {
            Ok(()) => {}
            Err(Failure::ReaderGone) if errors.is_empty() => return Err(Failure::ReaderGone),
            Err(failure) => errors.push(failure.to_string()),
        }
        let error = (!errors.is_empty()).then(|| errors.join("\nerror: "));
        let mut summary = Summary { seconds: watch.seconds(), parts: rows, error, ..Summary::default() };
        if self.is_throwaway() {
            summary.add_unread(&self.parts, &self.kafka)?;
        }
        match (self.is_json, self.stdouts.is_empty()) {
            (true, true) => output.document(&summary)?,
            (true, false) => remark(serde_json::json!(summary)),
            (false, _) => {
                if !self.args.quiet {
                    summary.print_table();
                }
                summary.print_problems();
            }
        }
        summary.error.map_or(Ok(()), |error| Err(Failure::Incomplete(error)))
    }

    /// True if the topics are deleted when the run ends.
    fn is_throwaway(&self) -> bool {
        self.applier.settings.is_temporary && !self.applier.node.is_shared
    }

    fn note(&self, note: impl std::fmt::Display) {
        if !self.args.quiet && !self.is_json {
            remark(note);
        }
    }

    fn follow(&mut self, interrupt: &Interrupt, watch: &Stopwatch) -> Result<(), Failure> {
        let mut progress = Progress::default();
        let (mut advanced, mut watched) = (Stopwatch::start(), Stopwatch::start());
        while !interrupt.requested() {
            if self.step()? {
                advanced = Stopwatch::start();
            }
            if self.args.until_end && self.ending.is_done() && !interrupt.requested() {
                return self.look();
            }
            progress.watch(&self.parts, &self.status, watch.seconds(), !self.args.until_end);
            if !self.args.quiet {
                let awaited = self.ending.awaited().map(|at| &self.parts.0[at]);
                progress.count(&self.rows(), awaited, watch.seconds(), self.is_json);
            }
            if !self.args.until_end && watched.seconds() >= WATCH_SECONDS {
                self.files.changed().into_iter().try_for_each(|at| self.reload(at))?;
                watched = Stopwatch::start();
            }
            let pause_max = if self.applier.node.is_shared { PAUSE_SHARED } else { PAUSE_MAX };
            std::thread::sleep(Duration::from_nanos(advanced.nanos() / 4).clamp(PAUSE_MIN, pause_max));
        }
        match self.args.until_end {
            true => Err(Failure::Incomplete("interrupted before the end of the input".to_owned())),
            false => self.look(),
        }
    }

    fn look(&mut self) -> Result<(), Failure> {
        self.status = self.client.call(&route::GetStatus::request())?;
        self.parts.adopt_stored_names(&self.status);
        Ok(())
    }

    /// Looks at the node, and does what is due. Returns true if a part has advanced.
    fn step(&mut self) -> Result<bool, Failure> {
        if let Some(why) = (self.applier.node.failure)() {
            return Err(Failure::Node(why));
        }
        self.stdouts.iter_mut().try_for_each(Stdout::check)?;
        match self.stdin.as_mut().and_then(Stdin::take_result) {
            Some(Err(failure)) if self.args.until_end => self.stdin_failure = Some(failure),
            Some(Err(failure)) => return Err(failure),
            Some(Ok(())) if !self.args.until_end => {
                self.note("stdin has ended; the pipeline runs until Ctrl-C. --until-end closes the windows and exits");
            }
            Some(Ok(())) | None => {}
        }
        self.look()?;
        if self.args.until_end {
            self.check_failures()?;
        }
        let has_stdin_ended = self.stdin.as_ref().is_none_or(Stdin::has_ended);
        let (parts, status, kafka) = (&self.parts, &self.status, &self.kafka);
        let look = Look { parts, status, has_stdin_ended, client: self.client, kafka };
        if let Some(stdin) = &self.stdin {
            flow_control::pace(stdin, &self.ending, &look)?;
        }
        let read_bytes: u64 = status.stages.iter().map(|stage| stage.bytes_in).sum();
        let read_bytes = read_bytes + self.stdin.as_ref().map_or(0, Stdin::bytes);
        if self.is_throwaway() && read_bytes.abs_diff(self.trimmed_bytes) >= TRIM_BYTES {
            flow_control::trim(parts, kafka)?;
            self.trimmed_bytes = read_bytes;
        }
        self.ending.advance(&look)
    }

    /// Ends the input if a part has failed.
    fn check_failures(&mut self) -> Result<(), Failure> {
        let is_own = |pipeline: &str| self.files.loaded().any(|file| file.spec.name == pipeline);
        if let Some(refused) = self.status.not_running.iter().find(|refused| is_own(&refused.pipeline)) {
            return Err(Failure::FileProblems(refused.problems.clone()));
        }
        if self.stdin_failure.is_some() || self.rows().iter().any(|row| row.failure.is_some()) {
            self.ending.has_failed = true;
            self.stdin.iter().for_each(Stdin::stop);
        }
        Ok(())
    }

    fn rows(&self) -> Vec<Row> {
        let row = |part: &Part| {
            let is_part = |out: &&Stdout| out.pipeline == part.pipeline && out.part.name == part.name;
            let lines = match (part.kind, part.status(&self.status)) {
                (Kind::Stdin, _) => self.stdin.as_ref().map_or(0, Stdin::lines),
                (Kind::Stdout, _) => self.stdouts.iter().find(is_part).map_or(0, Stdout::lines),
                (_, Some(stage)) => return Row::new(part, stage),
                (_, None) => 0,
            };
            Row::new(part, &Stage { records_in: lines, records_out: lines, ..Stage::default() })
        };
        self.parts.0.iter().map(row).collect()
    }

    fn pausable_pipelines(&self) -> BTreeSet<&str> {
        self.parts.0.iter().filter(|part| part.is_pausable()).map(|part| part.pipeline.as_str()).collect()
    }

    /// Resumes all parts, except the stages that wait for their tables.
    fn resume(&self) -> Result<(), Failure> {
        for pipeline in self.pausable_pipelines() {
            let own = || self.parts.0.iter().enumerate().filter(|(_, part)| part.pipeline == pipeline);
            if own().all(|(at, _)| !self.ending.is_held(at)) {
                self.client.call(&route::Resume::request(pipeline))?;
                continue;
            }
            for (_, part) in own().filter(|(at, part)| part.is_pausable() && !self.ending.is_held(*at)) {
                self.client.call(&route::ResumeStage::request(pipeline, &part.name))?;
            }
        }
        Ok(())
    }

    /// Starts and stops the threads of stdin and stdout, as the files say.
    fn connect(&mut self) -> Result<(), Failure> {
        let is_same = |out: &Stdout, (pipeline, part): (&str, &_)| {
            out.pipeline == pipeline && out.part.does_the_same(part)
        };
        for mut out in std::mem::take(&mut self.stdouts) {
            match self.files.stdio().any(|wanted| is_same(&out, wanted)) {
                true => self.stdouts.push(out),
                false => out.stop()?,
            }
        }
        for (pipeline, part) in self.files.stdio() {
            if part.is_input && self.stdin.is_none() {
                if io::stdin().is_terminal() {
                    self.note("reading lines from the terminal; Ctrl-D ends them");
                }
                self.stdin = Some(Stdin::start(part, &self.kafka)?);
            } else if !part.is_input && self.stdouts.iter().all(|out| !is_same(out, (pipeline, part))) {
                self.stdouts.push(Stdout::start(pipeline, part, &self.kafka, self.applier.node.is_shared)?);
            }
        }
        Ok(())
    }

    /// Applies a file that has changed. If it is refused, the old version keeps running.
    fn reload(&mut self, at: usize) -> Result<(), Failure> {
        let file = match self.files.reload(at).and_then(|file| self.apply_changed(at, file)) {
            Ok(file) => file,
            Err(failure) => {
                print_error(&failure);
                remark(format_args!(
                    "{} was not applied: its last version keeps running",
                    self.files.get(at).name
                ));
                return Ok(());
            }
        };
        let old = self.files.replace(at, file);
        if old.spec.name != self.files.get(at).spec.name {
            report_warnings(&self.client.call(&route::DeletePipeline::request(&old.spec.name))?.warnings);
        }
        self.files.adopt_plans(self.client)?;
        let parts = Parts::of(self.files.loaded().map(|file| &file.spec));
        let before = std::mem::replace(&mut self.parts, parts);
        let was_held = self.ending.held(&before);
        let was_held = |part: &Part| was_held.iter().any(|other| other.is_named_as(part));
        let changed = &self.files.get(at).spec.name;
        let may_hold = |stage| self.parts.tables_depend_on(stage, changed) || was_held(&self.parts.0[stage]);
        self.ending = Ending::holding(&self.parts, self.args.until_end, may_hold);
        for (at, part) in self.parts.0.iter().enumerate() {
            // A new part begins paused if the run has paused its pipeline, and has resumed the parts one by one.
            let is_new =
                !self.applier.node.is_shared && !before.0.iter().any(|other| other.is_named_as(part));
            let may_wait = is_new || was_held(part);
            if may_wait && part.is_pausable() && !self.ending.is_held(at) {
                self.client.call(&route::ResumeStage::request(&part.pipeline, &part.name))?;
            }
        }
        self.connect()
    }

    fn apply_changed(&self, at: usize, file: PipelineFile) -> Result<PipelineFile, Failure> {
        if let Some(old) = stdin_of(self.files.get(at))
            && stdin_of(&file).is_none_or(|new| !new.does_the_same(old))
        {
            let why =
                "the source with builtin:stdin can't change while it runs: start `millstream run` again";
            return Err(Failure::Problems(vec![format!("{}: {why}", file.name)]));
        }
        let files = self.files.loaded().enumerate();
        let parts = Parts::of(files.map(|(index, other)| if index == at { &file.spec } else { &other.spec }));
        let may_hold = |stage| parts.tables_depend_on(stage, &file.spec.name);
        let held = Ending::holding(&parts, self.args.until_end, may_hold).held(&parts);
        let ApplyOutcome { stages, rebuilt, continued, .. } =
            self.applier.holding(&held, || self.applier.apply(&file))?;
        let changes = [
            (held.iter().map(|part| part.name.clone()).collect::<Vec<String>>(), "waiting for tables"),
            (stages.started, "started"),
            (stages.restarted, "restarted"),
            (stages.swapped, "swapped"),
            (stages.removed, "removed"),
            (rebuilt, "rebuilt"),
            (continued, "only for later records"),
        ];
        let changes = changes.iter().filter(|(names, _)| !names.is_empty());
        let changes: String =
            changes.map(|(names, what)| format!("; {what}: {}", names.join(", "))).collect();
        self.note(format_args!("applied {}{changes}", file.name));
        Ok(file)
    }

    /// Stops all parts, and brings the counters in `rows` up to date.
    fn stop(&mut self, rows: &mut [Row]) -> Result<(), Failure> {
        self.stdin.iter().for_each(Stdin::stop);
        if !self.applier.node.is_shared {
            // With a pause, the next run with this data directory starts no old version of a file.
            for pipeline in self.pausable_pipelines() {
                self.client.call(&route::Pause::request(pipeline))?;
            }
        } else {
            // A stage whose tables are incomplete stays paused, until another worker finds them complete.
            for sink in &self.ending.stopped_sinks {
                self.client.call(&route::ResumeStage::request(&sink.pipeline, &sink.name))?;
            }
        }
        let stopped = self.stdouts.iter_mut().try_for_each(Stdout::stop);
        self.look()?;
        for (row, last) in rows.iter_mut().zip(self.rows()) {
            row.count_as(&last);
        }
        stopped
    }
}
