//! Passes the batches of Produce and Fetch requests through the plugins of ingests and views.

use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use millstream_broker::hooks::{
    Ingest, IngestBinding, IngestOutcome, IngestRequest, RecordRefusal, Rewrite, View, ViewError,
    ViewRequest, Viewed,
};
use millstream_pipelines::IngestState;
use millstream_record::RecordBody;
use millstream_runtime::inline::{
    DeadLetterError, Inline, InlineAnswer, InlineBatch, InlineError, InlineRecords,
};

pub(super) fn ingest_hook(ingest: IngestState) -> IngestBinding {
    match ingest {
        IngestState::None => IngestBinding::None,
        IngestState::Pending => IngestBinding::Pending,
        IngestState::Active(inline) => IngestBinding::Active(Arc::new(IngestHook(inline))),
    }
}

pub(super) fn view_hook(inline: Inline, is_strict: bool) -> Arc<dyn View> {
    Arc::new(ViewHook { version: (inline.generation() << 1) | u64::from(is_strict), inline, is_strict })
}

struct IngestHook(Inline);

impl Ingest for IngestHook {
    fn transform(&self, request: IngestRequest) -> BoxFuture<'static, IngestOutcome> {
        let inline = self.0.clone();
        async move {
            let IngestRequest { topic, partition, batch, rewrite, turn, .. } = request;
            let batch = InlineBatch { topic: topic.as_str().into(), partition: partition.0, batch };
            match inline.map_in_turn(batch, turn).await {
                Ok(InlineAnswer::Unchanged) => IngestOutcome::Unchanged,
                Ok(InlineAnswer::Records(records)) => match keep(rewrite, &records) {
                    Ok(rewrite) => IngestOutcome::Rewritten(rewrite),
                    Err(message) => refused(message),
                },
                Ok(InlineAnswer::Rejected(rejected)) => {
                    let (count, name) = (rejected.len(), &inline.spec().stage.name);
                    let first = rejected.first().map(|(_, reason)| reason.as_str()).unwrap_or_default();
                    let message = format!("ingest {name:?} rejects {count} record(s): {first}");
                    let refusal = |(index, message): (u32, String)| RecordRefusal {
                        index: i32::try_from(index).unwrap_or(i32::MAX),
                        message,
                    };
                    IngestOutcome::Refused { message, records: rejected.into_iter().map(refusal).collect() }
                }
                Err(error) if inline.passes(&error) => IngestOutcome::Unchanged,
                Err(error) if may_pass(&error) => IngestOutcome::TryLater { message: error.to_string() },
                Err(error) => refused(error.to_string()),
            }
        }
        .boxed()
    }
}

fn refused(message: String) -> IngestOutcome {
    IngestOutcome::Refused { message, records: Vec::new() }
}

/// True if the same batch may succeed later. A batch that has crashed a plugin twice would crash it again, and a
/// producer that retried it for ever would send nothing else.
fn may_pass(error: &InlineError) -> bool {
    match error {
        InlineError::Stopped
        | InlineError::Late { .. }
        | InlineError::NotStarted(_)
        | InlineError::Letters(DeadLetterError::Retry(_)) => true,
        InlineError::Plugin { error, .. } => error.kind() == "retry",
        InlineError::Input(_)
        | InlineError::Answer { .. }
        | InlineError::Letters(DeadLetterError::Fatal(_)) => false,
    }
}

struct ViewHook {
    inline: Inline,
    version: u64,
    /// True if its reader must not miss a rejected record.
    is_strict: bool,
}

impl View for ViewHook {
    fn version(&self) -> u64 {
        self.version
    }

    fn map(&self, request: ViewRequest) -> BoxFuture<'static, Result<Viewed, ViewError>> {
        let inline = self.inline.clone();
        let is_strict = self.is_strict;
        async move {
            let ViewRequest { source, partition, batch, rewrite, .. } = request;
            let batch = InlineBatch { topic: source.as_str().into(), partition: partition.0, batch };
            match inline.map(batch).await {
                Ok(InlineAnswer::Unchanged) => Ok(Viewed::Unchanged),
                Ok(InlineAnswer::Records(records)) if is_strict && records.rejected > 0 => {
                    Err(ViewError::Failed("a pipeline would miss a rejected record".to_owned()))
                }
                Ok(InlineAnswer::Records(records)) => {
                    keep(rewrite, &records).map(Viewed::Rewritten).map_err(ViewError::Failed)
                }
                Ok(InlineAnswer::Rejected(rejected)) => {
                    let (index, reason) = rejected.into_iter().next().unwrap_or_default();
                    Err(ViewError::Failed(format!("record {index} of the batch is rejected: {reason}")))
                }
                Err(error) if may_pass(&error) => Err(ViewError::NotReady(error.to_string())),
                Err(error) => Err(ViewError::Failed(error.to_string())),
            }
        }
        .boxed()
    }
}

fn keep(mut rewrite: Rewrite, records: &InlineRecords) -> Result<Rewrite, String> {
    for record in &records.records {
        let body = RecordBody::parse(records.body(record)).map_err(|fault| fault.to_string())?;
        rewrite.keep(record.offset_delta, record.timestamp, body).map_err(|error| error.to_string())?;
    }
    Ok(rewrite)
}
