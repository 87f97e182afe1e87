//! `millstream storage salvage`: rebuilds the damaged files of a stopped node, and lists the lost offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use clap::Args;
use millstream_base::clock::SystemClock;
use millstream_base::ids::TopicIdPartition;
use millstream_broker::metadata::{self, SCHEMAS_TOPIC, StoredPartition, stored_partitions};
use millstream_log::error::with_causes;
use millstream_log::salvage::{Corrected, Loss, LossKind, SalvageOptions, Salvaged, correct_file, salvage};
use serde_json::json;

use super::log_dirs;
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, Table};

#[derive(Debug, Args)]
pub(crate) struct SalvageArgs {
    /// The node's data directory, or one of its log dirs
    dir: PathBuf,

    /// The node's data directory, if the log dir is not in it
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,

    /// Only list what would be lost
    #[arg(long)]
    dry_run: bool,
}

type Partitions = BTreeMap<TopicIdPartition, StoredPartition>;

pub(super) fn run(args: &SalvageArgs, output: &mut Output) -> Result<(), Failure> {
    let has_metadata = |dir: &PathBuf| dir.join(metadata::FILE_NAME).exists();
    let log_dirs = match log_dirs(&args.dir) {
        // All log dirs are on other disks.
        Err(Failure::Usage(_)) if has_metadata(&args.dir) => Vec::new(),
        found => found?,
    };
    let nearby = || [args.dir.clone(), args.dir.join("..")].into_iter().find(has_metadata);
    let data_dir = args.data_dir.clone().or_else(nearby).filter(has_metadata).ok_or_else(|| {
        Failure::Usage(format!(
            "can't find {}: name the node's data directory with --data-dir",
            metadata::FILE_NAME
        ))
    })?;
    let partitions = stored_partitions(&data_dir).unwrap_or_default();
    let options = SalvageOptions {
        is_dry_run: args.dry_run,
        replicated: partitions.iter().filter(|(_, stored)| stored.is_replicated).map(|(id, _)| *id).collect(),
        now_ms: SystemClock::shared().wall_ms(),
    };
    for log_dir in &log_dirs {
        let salvaged = salvage(log_dir, &options).map_err(|error| Failure::Node(with_causes(&error)))?;
        let report = Report { log_dir, salvaged, partitions: &partitions };
        if output.json() { output.document(&report.document()) } else { report.print(output) }?;
    }
    correct_metadata(&data_dir, &options, output)
}

fn correct_metadata(data_dir: &Path, options: &SalvageOptions, output: &mut Output) -> Result<(), Failure> {
    let path = data_dir.join(metadata::FILE_NAME);
    let corrected = correct_file(data_dir, metadata::FILE_NAME, options);
    match corrected.map_err(|error| Failure::Node(with_causes(&error)))? {
        Corrected::Intact if output.json() => Ok(()),
        Corrected::Intact => output.line(format_args!("{}: not damaged", path.display())),
        Corrected::Whole(originals) if output.json() => {
            let originals = originals.as_deref().map(Path::to_string_lossy);
            output.document(&json!({"metadata": path.to_string_lossy(), "originals": originals}))
        }
        Corrected::Whole(originals) => {
            output.line(format_args!("{}: damaged, but nothing is lost", path.display()))?;
            print_originals(originals.as_deref(), output)
        }
        Corrected::Impossible => Err(Failure::Incomplete(format!(
            "{} is damaged beyond repair: restore this broker from a backup, or replace its disk if other brokers have \
             its data",
            path.display()
        ))),
    }
}

fn print_originals(originals: Option<&Path>, output: &mut Output) -> Result<(), Failure> {
    match originals {
        Some(dir) => output.line(format_args!("Salvaged. The original files are in {}", dir.display())),
        None => output.line("Nothing was written: this is a dry run"),
    }
}

struct Report<'a> {
    log_dir: &'a Path,
    salvaged: Salvaged,
    partitions: &'a Partitions,
}

impl Report<'_> {
    fn topic(&self, id: &TopicIdPartition) -> String {
        self.partitions.get(id).map_or_else(|| id.topic_id.to_string(), |stored| stored.topic.to_string())
    }

    fn document(&self) -> serde_json::Value {
        let lost = |Loss { partition, offsets, kind }: &Loss| {
            let (kind, producer) = match kind {
                LossKind::Records => ("records", None),
                LossKind::UnknownEnd => ("unknown_end", None),
                LossKind::TransactionOutcome(producer) => ("transaction_outcome", Some(producer.0)),
            };
            json!({
                "topic": self.topic(partition), "partition": partition.partition.0, "kind": kind,
                "first_offset": offsets.start, "last_offset": offsets.end - 1, "producer_id": producer,
            })
        };
        let Salvaged { segments, kept_batches, losses, originals, .. } = &self.salvaged;
        let segments: Vec<_> = segments.iter().map(|path| path.to_string_lossy()).collect();
        let originals = originals.as_deref().map(Path::to_string_lossy);
        json!({
            "log_dir": self.log_dir.to_string_lossy(), "damaged_segments": segments, "kept_batches": kept_batches,
            "lost": losses.iter().map(lost).collect::<Vec<_>>(), "warnings": self.warnings(), "originals": originals,
        })
    }

    fn print(&self, output: &mut Output) -> Result<(), Failure> {
        let Salvaged { segments, kept_batches, losses, originals, .. } = &self.salvaged;
        let dir = self.log_dir.display();
        if segments.is_empty() {
            return output.line(format_args!("{dir}: not damaged"));
        }
        output.line(format_args!(
            "{dir}: {} damaged segment(s), {kept_batches} batches kept",
            segments.len()
        ))?;
        let mut table = Table::new(["TOPIC", "PARTITION", "FIRST OFFSET", "LAST OFFSET", "LOST"]);
        for Loss { partition, offsets, kind } in losses {
            let lost = match kind {
                LossKind::Records => "the records".to_owned(),
                LossKind::UnknownEnd => {
                    "any records: the end is unknown, so these offsets are skipped".to_owned()
                }
                LossKind::TransactionOutcome(producer) => {
                    format!("the outcome of producer {}'s transaction, which counts as aborted", producer.0)
                }
            };
            table.row([
                &self.topic(partition),
                &partition.partition,
                &offsets.start,
                &(offsets.end - 1),
                &lost,
            ]);
        }
        if !losses.is_empty() {
            output.line(table)?;
        } else if !self.salvaged.lacks_changes {
            output.line("No record is lost")?;
        }
        self.warnings().iter().try_for_each(|warning| output.line(format_args!("warning: {warning}")))?;
        print_originals(originals.as_deref(), output)
    }

    /// Returns the consequences that the list of offsets doesn't show.
    fn warnings(&self) -> BTreeSet<String> {
        let mut warnings = BTreeSet::new();
        for stored in self.salvaged.losses.iter().filter_map(|loss| self.partitions.get(&loss.partition)) {
            let consequence = match stored.topic.as_str() {
                _ if stored.is_replicated => "the broker copies the records again from another replica",
                "__consumer_offsets" => {
                    "groups may read records again, and stages would count them twice: reset the pipelines that have state"
                }
                "__transaction_state" => "transactions may stay open: run `millstream txn find-hanging`",
                SCHEMAS_TOPIC => {
                    "schemas may be missing: import them with their ids before you register others"
                }
                topic if topic.starts_with("__state.") => {
                    "the stage's state may be wrong: reset its pipeline"
                }
                _ => continue,
            };
            warnings.insert(format!("{}: {consequence}", stored.topic));
        }
        if self.salvaged.lacks_changes {
            warnings.insert(
                "a part of the log dir's history is lost: records that were deleted then may be back"
                    .to_owned(),
            );
            for id in self.partitions.keys().filter(|id| !self.salvaged.partitions.contains(id)) {
                warnings.insert(format!(
                    "{}-{}: unless another log dir or broker has it, all of it is lost, and it begins again at offset 0",
                    self.topic(id),
                    id.partition
                ));
            }
        }
        warnings
    }
}
