//! Opens the inputs of a query. It connects to a cluster only if one of them is a topic.

use std::path::Path;
use std::sync::Arc;

use clap::Args;
use millstream_ad_hoc_sql::QueryError;
use millstream_ad_hoc_sql::input::OpenInput;
use millstream_ad_hoc_sql::topic::{Kafka, KnownTopic, TopicSource};
use millstream_api::sql::SqlInput;
use millstream_codecs::query::Query;
use millstream_sql::{Place, SqlError};
use tokio::runtime::{Builder, Runtime};
use tokio_util::sync::CancellationToken;

use super::csv::CsvArgs;
use super::file;
use crate::cli::record_schemas::SchemaOptions;
use crate::input::units::name_and_value;
use crate::kafka::connection::Connection;
use crate::kafka::queries::Cluster;
use crate::terminal::failure::Failure;
use crate::terminal::output::remark;

/// A topic may have a name with one of these extensions, too. The file comes first if it exists.
const EXTENSIONS: [&str; 7] = ["csv", "tsv", "txt", "log", "json", "jsonl", "ndjson"];

#[derive(Debug, Args)]
pub(super) struct InputArgs {
    /// Let NAME in the query stand for a file; - is standard input. May be repeated, like the next three
    #[arg(long, short, value_name = "NAME=PATH", value_parser = name_and_value)]
    input: Vec<(String, String)>,

    /// All columns of an input, like "orders=id bigint, total numeric(10,2)". A single input needs no NAME [default:
    /// those that the node or the schema knows, or else inferred ones]
    #[arg(long, value_name = "[NAME=]COLUMNS")]
    columns: Vec<String>,

    /// Read a topic as `events`, where each record is a row, or as a `table`, where it replaces the row of its key
    #[arg(long, visible_alias = "kind", value_name = "[NAME=]KIND")]
    read: Vec<String>,

    /// The column that has the event time of an input
    #[arg(long, value_name = "[NAME=]COLUMN")]
    time: Vec<String>,

    #[command(flatten)]
    connection: Connection,

    #[command(flatten)]
    schemas: SchemaOptions,

    #[command(flatten)]
    csv: CsvArgs,
}

/// Splits `[NAME=]VALUE`. The quoted name of a column may have an equals sign.
fn split(setting: &str) -> (Option<&str>, &str) {
    match setting.split_once('=') {
        Some((name, value)) if !name.contains('"') => (Some(name.trim()), value.trim()),
        _ => (None, setting),
    }
}

impl InputArgs {
    /// Refuses settings that apply to none of these inputs.
    pub(super) fn check(&self, names: &[&str]) -> Result<(), Failure> {
        let settings =
            self.columns.iter().chain(&self.read).chain(&self.time).map(|setting| split(setting).0);
        for name in settings.chain(self.input.iter().map(|(name, _)| Some(name.as_str()))) {
            let problem = match name {
                Some(name) if !names.contains(&name) => format!("an option names {name}"),
                None if names.len() != 1 => "--columns, --read and --time need NAME=".to_owned(),
                _ => continue,
            };
            return Err(Failure::usage(format!("{problem}, and the inputs of the query are {names:?}")));
        }
        match self
            .read
            .iter()
            .map(|setting| split(setting).1)
            .find(|kind| !["events", "table"].contains(kind))
        {
            Some(kind) => Err(Failure::usage(format!("--read takes events or table, not {kind:?}"))),
            None => Ok(()),
        }
    }

    fn stated(&self, name: &str) -> SqlInput {
        let find = |settings: &[String]| {
            let found =
                settings.iter().map(|setting| split(setting)).rfind(|(of, _)| of.is_none_or(|of| of == name));
            found.map(|(_, value)| value.to_owned())
        };
        let is_table = find(&self.read).map(|kind| kind == "table");
        SqlInput { columns: find(&self.columns), is_table, time: find(&self.time) }
    }
}

pub(super) struct Opener<'a> {
    pub(super) args: &'a InputArgs,
    stop: CancellationToken,
    connected: Option<(Kafka, Runtime)>,
}

impl<'a> Opener<'a> {
    pub(super) fn new(args: &'a InputArgs, stop: &CancellationToken) -> Self {
        Self { args, stop: stop.clone(), connected: None }
    }

    pub(super) fn has_topics(&self) -> bool {
        self.connected.is_some()
    }

    /// An error has the place of the input in the query.
    pub(super) fn open_all(
        &mut self,
        names: &[(String, Place)],
        query: &str,
    ) -> Result<Vec<OpenInput>, QueryError> {
        let open = |(name, place): &(String, Place)| match self.open(name, Some(query)) {
            Err(QueryError::Refused(why)) => {
                Err(SqlError { place: *place, message: why.1, remedy: None }.into())
            }
            open => open,
        };
        names.iter().map(open).collect()
    }

    /// Prints the input's notes, except those about columns that the query does not name.
    pub(super) fn open(&mut self, name: &str, query: Option<&str>) -> Result<OpenInput, QueryError> {
        let stated = self.args.stated(name);
        let extension = Path::new(name).extension().unwrap_or_default();
        let has_extension = EXTENSIONS.iter().any(|known| extension.eq_ignore_ascii_case(known));
        let can_be_topic =
            name != "-" && name.chars().all(|next| next.is_ascii_alphanumeric() || "._-".contains(next));
        let is_file = !can_be_topic || (has_extension && Path::new(name).exists());
        let named = self.args.input.iter().rfind(|(of, _)| of == name).map(|(_, path)| path.as_str());
        let open = match named.or(is_file.then_some(name)) {
            Some(path) => file::open(name, Path::new(path), &stated, &self.args.csv, query)?,
            None => self.open_topic(name, &stated).map_err(|error| match error {
                QueryError::Refused(why) if has_extension => {
                    QueryError::failed(format!("there is no file {name} (and as a topic: {})", why.1))
                }
                QueryError::Refused(why) if Path::new(name).is_file() => {
                    QueryError::failed(format!("{}; for the file, write './{name}'", why.1))
                }
                error => error,
            })?,
        };
        open.notes.iter().for_each(|note| remark(format_args!("note: {note}")));
        Ok(open)
    }

    fn open_topic(&mut self, name: &str, stated: &SqlInput) -> Result<OpenInput, QueryError> {
        let InputArgs { connection, schemas, .. } = self.args;
        let kafka = self.connect().map_err(QueryError::failed)?;
        let source =
            TopicSource::open(&kafka, name, schemas.codecs(connection).map_err(QueryError::failed)?)?;
        let requests = connection.requests().map_err(QueryError::failed)?;
        let answer = requests.query_once(&Query::Columns(name.to_owned()));
        let answer = answer.map_err(|error| QueryError::failed(format!("can't {error}")))?;
        // Another Kafka knows only whether the topic is compacted.
        let known = answer.transpose().map_err(QueryError::failed)?.flatten().unwrap_or_else(|| {
            let is_table =
                requests.topic_setting(name, "cleanup.policy").map(|policy| policy.contains("compact"));
            let why = "its cleanup.policy can't be read: pass --read events or --read table";
            KnownTopic {
                columns: None,
                declared: Vec::new(),
                original: None,
                is_table: is_table.ok_or_else(|| why.to_owned()),
            }
        });
        source.into_input(stated, known)
    }

    fn connect(&mut self) -> Result<Kafka, Failure> {
        if let Some((kafka, _)) = &self.connected {
            return Ok(kafka.clone());
        }
        // This explains a wrong address, protocol or login.
        Cluster::connect(&self.args.connection)?;
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.map_err(|error| Failure::client("start a client", error))?;
        let cluster = Arc::new(self.args.connection.requests()?.cluster);
        let kafka = Kafka { cluster, runtime: runtime.handle().clone(), stop: self.stop.clone() };
        self.connected = Some((kafka.clone(), runtime));
        Ok(kafka)
    }
}
