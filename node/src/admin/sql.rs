//! The routes that answer a SQL query once. They read topics with the caller's Kafka client, and never files.
//!
//! | task | owner | ends when |
//! | --- | --- | --- |
//! | a thread for each request | the node's `Permits` | it has the answer, its time is over, its client has left, or the node stops |

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use millstream_ad_hoc_sql::declaration::pipeline_file;
use millstream_ad_hoc_sql::input::{OpenInput, plan};
use millstream_ad_hoc_sql::rows::{cells, describe};
use millstream_ad_hoc_sql::run::{Run, Settings};
use millstream_ad_hoc_sql::topic::{Kafka, KnownTopic, TopicSource};
use millstream_ad_hoc_sql::{QueryError, problem};
use millstream_api::error::{ErrorBody, FileProblem, Severity};
use millstream_api::sql::{SqlColumns, SqlInput, SqlPipeline, SqlPipelineRequest, SqlRequest, SqlResult};
use millstream_broker::ids::Principal;
use millstream_broker::security::Resource;
use millstream_broker::security::acl::Operation;
use millstream_codecs::{Codecs, Part};
use millstream_runtime::clock::SystemClock;
use millstream_runtime::state::MemoryStores;
use millstream_sql::{InputKind, Options, Purpose, SqlError};
use tokio::runtime::Handle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::caller_schemas::lookup;
use super::extract::{JsonBody, Path};
use super::gate::{Caller, Login};
use super::hidden_names::HiddenNames;
use super::parts::AdminParts;
use super::records::next_step;
use super::slots::Slots;
use super::{Refused, bad_request, failed, refused, unprocessable};

/// The rows of an answer, by default and at most.
const ROWS: u64 = 1000;
const ROWS_MAX: u64 = 10_000;
const ANSWER_BYTES_MAX: usize = 8 << 20;
const STATE_BYTES_MAX: u64 = 128 << 20;
const ROW_BYTES_MAX: usize = 64 << 20;
/// Each piece takes one of the instances that pipelines need, too.
const PIECES_MAX: usize = 24;
const TIME_MAX: Duration = Duration::from_secs(60);
const PERMIT_WAIT_MAX: Duration = Duration::from_secs(5);
const REMEDY: &str = "ask it with `millstream sql`, or make it a pipeline";
/// Stands for the name of a file in problems.
const FILE: &str = "query";

pub(super) async fn ask(
    node: AdminParts,
    caller: Caller,
    JsonBody(request): JsonBody<SqlRequest>,
) -> Result<Json<SqlResult>, Response> {
    on_thread(&node, &caller, &node.permits.sql_queries, move |asker| asker.answer(&request)).await
}

pub(super) async fn columns(
    node: AdminParts,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<SqlColumns>, Response> {
    let work = move |asker: &Asker| Ok(asker.open(&name, &SqlInput::default())?.columns());
    on_thread(&node, &caller, &node.permits.scans, work).await
}

pub(super) async fn pipeline(
    node: AdminParts,
    caller: Caller,
    JsonBody(SqlPipelineRequest { sql, name, tables }): JsonBody<SqlPipelineRequest>,
) -> Result<Json<SqlPipeline>, Response> {
    let work = move |asker: &Asker| {
        let stated =
            |(topic, is_table)| (topic, SqlInput { is_table: Some(is_table), ..SqlInput::default() });
        let mut inputs = asker.open_all(&sql, &tables.into_iter().map(stated).collect())?;
        if inputs.iter().any(|open| open.name == name) {
            return Err(QueryError::failed(format!(
                "the query reads {name}: choose another name for its result"
            )));
        }
        let (query, _) = plan(&sql, &mut inputs, &Options::default())?;
        Ok(SqlPipeline { text: pipeline_file(&name, &sql, &query, &inputs) })
    };
    on_thread(&node, &caller, &node.permits.scans, work).await
}

pub(crate) async fn columns_for_kafka_client(
    node: &AdminParts,
    client: Principal,
    address: IpAddr,
    topic: &str,
) -> Result<KnownTopic, String> {
    // The Kafka listener has checked the login, which lasts for this one request.
    let caller = Caller { host: node.broker.clone(), login: Login::Certificate(client), address };
    known(node, &caller, topic).await.map_err(|refused| refused.1)
}

async fn known(node: &AdminParts, caller: &Caller, topic: &str) -> Result<KnownTopic, Refused> {
    caller.require_named(&[(Operation::Read, Resource::Topic(topic))])?;
    let found = node.pipelines.topic_columns(topic).await;
    if found.is_encoded {
        caller.require_named(&[(Operation::Read, Resource::Subject(&Part::Value.subject(topic)))])?;
    }
    let original = found.original.filter(|original| original.has_versions).map(|original| original.topic);
    if let Some(original) = &original {
        caller.require(&[(Operation::Read, Resource::Subject(&Part::Value.subject(original)))])?;
    }
    let hidden = HiddenNames::of(node, caller, topic);
    let hide = |why: String| hidden.as_ref().map(|hidden| hidden.hide(&why)).unwrap_or(why);
    // This reason may name the server of a source.
    let explain =
        |why| if caller.is_administrator() { why } else { "the node can't find its own".to_owned() };
    let declared =
        found.declared.into_iter().filter(|(name, _)| caller.may(Operation::Read, Resource::Pipeline(name)));
    Ok(KnownTopic {
        original,
        declared: declared.collect(),
        columns: found.columns.map(|columns| columns.map_err(explain)),
        is_table: found.kind.map(|kind| kind == InputKind::Table).map_err(hide),
    })
}

async fn on_thread<T: Send + 'static>(
    node: &AdminParts,
    caller: &Caller,
    slots: &Slots,
    work: impl FnOnce(&Asker) -> Result<T, QueryError> + Send + 'static,
) -> Result<Json<T>, Response> {
    let stop = CancellationToken::new();
    let _when_dropped = stop.clone().drop_guard();
    let kafka = Kafka { cluster: caller.kafka(), runtime: Handle::current(), stop };
    let asker = Asker { node: node.clone(), caller: caller.clone(), kafka };
    let answer = async {
        let busy =
            |_| refused(StatusCode::TOO_MANY_REQUESTS, "the node is busy with other queries: try again");
        let permit = timeout(PERMIT_WAIT_MAX, slots.take(caller.team().as_ref())).await.map_err(busy)?;
        let task = node.permits.tasks.spawn_blocking(move || {
            let _permit = permit;
            work(&asker)
        });
        let slow = |_| unprocessable(format!("the query takes more than {} s: {REMEDY}", TIME_MAX.as_secs()));
        Ok(timeout(TIME_MAX, task).await.map_err(slow)??)
    };
    next_step(node, caller, answer).await?.map(Json).map_err(refusal)
}

fn refusal(error: QueryError) -> Response {
    let status = StatusCode::UNPROCESSABLE_ENTITY;
    match error {
        QueryError::Text(error) => {
            let problem = problem(FILE, Severity::Error, error);
            let body =
                ErrorBody { error: problem.to_string(), problems: vec![problem], needs_signature: false };
            (status, Json(body)).into_response()
        }
        QueryError::Row(what) => failed(status, format!("a row fails: {what}")),
        QueryError::TooLarge(why) => {
            failed(status, format!("the query is too large for a node, {why}: {REMEDY}"))
        }
        QueryError::Refused(refused) => refused.into(),
        QueryError::Stopped => failed(StatusCode::GONE, "the node stops"),
    }
}

/// The work of one request. Its calls block.
struct Asker {
    node: AdminParts,
    caller: Caller,
    kafka: Kafka,
}

impl Asker {
    fn open(&self, name: &str, stated: &SqlInput) -> Result<OpenInput, QueryError> {
        let Self { node, caller, kafka } = self;
        let known = kafka.wait(known(node, caller, name))?;
        TopicSource::open(kafka, name, Some(Codecs::new(lookup(node, caller))))?.into_input(stated, known)
    }

    fn open_all(
        &self,
        text: &str,
        stated: &BTreeMap<String, SqlInput>,
    ) -> Result<Vec<OpenInput>, QueryError> {
        let mut inputs = Vec::new();
        for (name, place) in millstream_sql::inputs(text)? {
            match self.open(&name, &stated.get(&name).cloned().unwrap_or_default()) {
                Err(QueryError::Refused(Refused(StatusCode::NOT_FOUND, message))) => {
                    return Err(SqlError { place, message, remedy: None }.into());
                }
                open => inputs.push(open?),
            }
        }
        Ok(inputs)
    }

    fn answer(&self, request: &SqlRequest) -> Result<SqlResult, QueryError> {
        let rows_max = request.limit.unwrap_or(ROWS);
        if rows_max > ROWS_MAX {
            return Err(bad_request(format!("limit must be at most {ROWS_MAX}")).into());
        }
        let now_ms = SystemClock::shared().wall_ms();
        let mut inputs = self.open_all(&request.sql, &request.inputs)?;
        let notes: Vec<String> = inputs.iter().flat_map(|open| open.notes.clone()).collect();
        let options =
            Options { purpose: Purpose::Once { now_ms }, zone: request.zone.clone(), ..Options::default() };
        let (mut query, warnings) = plan(&request.sql, &mut inputs, &options)?;
        if query.pieces.len() > PIECES_MAX {
            return Err(QueryError::TooLarge(format!("it needs more than {PIECES_MAX} stages")));
        }
        // One further row shows that the answer is cut.
        query.finish.limit = Some(query.finish.limit.unwrap_or(u64::MAX).min(rows_max + 1));
        let settings = Settings {
            stores: Arc::new(MemoryStores::default()),
            state_bytes_max: STATE_BYTES_MAX,
            row_bytes_max: ROW_BYTES_MAX,
            skips_errors: request.skip_errors,
            now_ms,
            stop: self.kafka.stop.clone(),
        };
        // The plugin is compiled even if this client leaves, because the next one needs it, too.
        let (engine, node_stop) = self.node.sandbox.engine();
        let mut run = Run::start(&query, inputs, settings, engine, node_stop)?;
        let mut result = SqlResult { columns: describe(&query.columns), ..SqlResult::default() };
        let mut bytes = 0;
        let outcome = run.finish(&mut |row| {
            result.is_cut = result.rows.len() as u64 == rows_max || bytes > ANSWER_BYTES_MAX;
            bytes += row.len();
            result.rows.extend((!result.is_cut).then(|| cells(row, &query.columns.columns)));
            !result.is_cut
        });
        if !result.is_cut {
            outcome.map_err(|error| match error {
                QueryError::Row(what) if !notes.is_empty() => {
                    QueryError::Row(format!("{what} ({})", notes.join("; ")))
                }
                error => error,
            })?;
        }
        let severity = Severity::Warning;
        let note =
            |message| FileProblem { severity, file: FILE.to_owned(), message, ..FileProblem::default() };
        result.warnings.extend(warnings.into_iter().map(|warning| problem(FILE, severity, warning)));
        result.warnings.extend(notes.into_iter().chain(run.omissions()).map(note));
        Ok(SqlResult { records_read: run.records_read(), skipped: run.skipped(), ..result })
    }
}
