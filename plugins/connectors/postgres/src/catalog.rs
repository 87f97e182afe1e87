//! The tables that the sink writes. It creates them and adds columns if the configuration says so.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use change_fields::debezium::is_unavailable;
use millstream_sdk::prelude::*;
use postgres_client::{Connection, Failure, Kind, identifier};

use crate::change::{Change, Key, Origin};
use crate::config::{Config, Decimals, Mode, is_name};
use crate::table::Table;
use crate::{connect_schema, number};

/// Members of a group take this lock to create tables and columns one after the other.
pub(crate) const LOCK: &str = "SELECT pg_catalog.pg_advisory_xact_lock(7883951835605972082)";

/// The sink adds no column beyond this many. PostgreSQL allows 1600, including dropped ones.
const COLUMNS_MAX: usize = 1000;
/// The most tables of one batch, whose names may come from records.
pub(crate) const TABLES_MAX: usize = 1000;
const SYSTEM_COLUMNS: [&str; 6] = ["tableoid", "xmin", "cmin", "xmax", "cmax", "ctid"];

/// By their names without the schema. A table is `None` if no record has had a row from which to create it.
pub(crate) type Tables = BTreeMap<String, Option<Rc<Table>>>;

/// The fields that the records of a table have.
#[derive(Default)]
struct Wanted {
    /// Each with its number in the order of appearance, and its type unless all its values are null.
    fields: BTreeMap<String, (usize, Option<String>)>,
    /// The last schema of Kafka Connect, and the type that it gives to each field.
    schema: (String, BTreeMap<String, String>),
    /// The fields of the first key of a record that may update a row.
    key: Vec<String>,
    /// True if the rows have a key at their source.
    needs_key: bool,
    /// The fields that seem to have decimals in base64, whose scale no schema says.
    encoded: BTreeSet<String>,
}

/// Reads the tables of these records again, and creates what they need.
pub(crate) fn refresh(connection: &mut Connection, config: &Config, messages: &[Message]) -> Result<Tables> {
    let mut all: BTreeMap<String, Wanted> = BTreeMap::new();
    if !config.table_name().contains('{') {
        all.insert(config.table_name().to_owned(), Wanted::default());
    }
    let needs_records = all.is_empty() || config.create_table || config.adds_columns();
    for message in messages.iter().filter(|_| needs_records) {
        let Ok(change) = Change::read(message, config) else { continue };
        let Ok(name) = change.table(message, config.table_name()) else { continue };
        all.entry(name.into_owned()).or_default().add(config, message, &change);
        if all.len() > TABLES_MAX {
            return Err(Error::stop(format!(
                "the records name more than {TABLES_MAX} tables: check `table`"
            )));
        }
    }
    let prepare = |(name, wanted): (String, Wanted)| {
        let table = prepare(connection, config, &name, &wanted)?;
        Ok((name, table.map(Rc::new)))
    };
    all.into_iter().map(prepare).collect()
}

fn prepare(
    connection: &mut Connection,
    config: &Config,
    name: &str,
    wanted: &Wanted,
) -> Result<Option<Table>> {
    let table = Table::load(connection, config, name).map_err(not_a_row)?;
    if table.is_none() && !config.create_table {
        return Err(Error::stop(missing(config, name)));
    }
    if wanted.statement(config, name, table.as_ref())?.is_none() {
        return Ok(table);
    }
    connection.execute(&format!("BEGIN ISOLATION LEVEL READ COMMITTED; {LOCK}"))?;
    // Another member may have been faster.
    if let Some(statement) =
        wanted.statement(config, name, Table::load(connection, config, name)?.as_ref())?
    {
        let step = format!("can't create or alter the table {}", config.qualified(name));
        connection.execute(&statement).map_err(|failure| not_a_row(failure).during(&step))?;
        log::info(statement);
    }
    connection.execute("COMMIT")?;
    Ok(Table::load(connection, config, name)?)
}

pub(crate) fn missing(config: &Config, name: &str) -> String {
    format!("the table {} does not exist: create it, or set `create_table: true`", config.qualified(name))
}

/// Makes the failure of a statement that writes no row stop the sink, unless it may pass.
pub(crate) fn not_a_row(failure: Failure) -> Failure {
    Failure { kind: if failure.kind == Kind::BadRow { Kind::Stop } else { failure.kind }, ..failure }
}

impl Wanted {
    fn add(&mut self, config: &Config, message: &Message, change: &Change<'_>) {
        let Some(row) = change.row() else { return };
        let has =
            |key: &String| row.iter().any(|(name, json)| name.eq_ignore_ascii_case(key) && *json != "null");
        let lacks_key = config.upserts_plain_rows() && !config.key.iter().all(has);
        // If no column can be added later, only the first row counts. So the columns don't depend on where a batch ends.
        if lacks_key || (!config.adds_columns() && !self.fields.is_empty()) {
            return;
        }
        if let Some(schema) = change.schema.filter(|schema| *schema != self.schema.0) {
            let Ok(fields) = connect_schema::fields(schema) else { return };
            let types = fields.iter().map(|field| (field.name.clone(), field.column_type())).collect();
            self.schema = (schema.to_owned(), types);
        }
        for (name, json) in row.iter().filter(|(name, _)| is_name(name) && !SYSTEM_COLUMNS.contains(&&**name))
        {
            let declared = change.schema.and_then(|_| self.schema.1.get(&**name));
            let may_be_encoded = change.origin == Origin::Debezium
                && declared.is_none()
                && config.decimals != Some(Decimals::Text);
            if may_be_encoded && json.starts_with('"') && number::looks_like_base64(json.trim_matches('"')) {
                self.encoded.insert(name.clone().into_owned());
            }
            // Each type takes all values of its kind in JSON without a loss, so later records fit, too.
            let wanted = match json.as_bytes().first() {
                _ if declared.is_some() => declared.map(String::as_str),
                _ if is_unavailable(json) => Some("text"),
                _ if config.empty_as_null && *json == "\"\"" => None,
                Some(b'n') => None,
                Some(b't' | b'f') => Some("boolean"),
                Some(b'"') => Some("text"),
                Some(b'{') if may_be_encoded && matches!(number::from_object(json), Ok(Some(_))) => {
                    Some("numeric")
                }
                Some(b'{' | b'[') => Some("jsonb"),
                _ => Some("numeric"),
            };
            let count = self.fields.len();
            match self.fields.get_mut(&**name) {
                // The first value decides, wherever the batch ends.
                Some((_, known)) if known.is_none() => *known = wanted.map(str::to_owned),
                None if count < COLUMNS_MAX => {
                    _ = self.fields.insert(name.clone().into_owned(), (count, wanted.map(str::to_owned)))
                }
                _ => {}
            }
        }
        let may_update = config.upserts_plain_rows() || (change.is_captured() && config.mode.is_none());
        self.needs_key = self.needs_key || (may_update && change.has_source_key(message));
        if may_update
            && self.key.is_empty()
            && let Some(Key::Fields(key, _)) = Key::read(message)
            && key.iter().all(|(name, _)| self.fields.contains_key(&**name))
        {
            self.key = key.into_iter().map(|(name, _)| name.into_owned()).collect();
        }
    }

    /// Returns the statement that creates the table or its missing columns, if there is something to do.
    fn statement(&self, config: &Config, name: &str, table: Option<&Table>) -> Result<Option<String>> {
        let is_new =
            |field: &str| table.is_none_or(|table| config.adds_columns() && table.place(field, 0).is_none());
        if let Some(field) = self.encoded.iter().find(|field| is_new(field)) {
            return Err(Error::stop(format!(
                "the field {field:?} seems to be a decimal in base64, whose scale the record does not say: create its column \
                 in {} yourself and set `decimals: base64`, or let Kafka Connect write schemas. If it is text, set \
                 `decimals: text`",
                config.qualified(name)
            )));
        }
        let key = if config.key.is_empty() { &self.key } else { &config.key };
        // A field that was always null gets its column later, if columns can be added.
        let new = self
            .fields
            .iter()
            .filter(|(field, (_, kind))| is_new(field) && (kind.is_some() || !config.adds_columns()));
        let new: BTreeMap<usize, String> = new
            .map(|(field, (number, kind))| {
                (*number, format!("{} {}", identifier(field), kind.as_deref().unwrap_or("text")))
            })
            .collect();
        let room = COLUMNS_MAX.saturating_sub(table.map_or(0, |table| table.columns.len()));
        let mut columns: Vec<String> = new.into_values().take(room).collect();
        let name = config.qualified(name);
        if columns.is_empty() {
            return Ok(None);
        }
        if table.is_some() {
            return Ok(Some(format!("ALTER TABLE {name} ADD COLUMN {}", columns.join(", ADD COLUMN "))));
        }
        if !key.iter().all(|field| self.fields.get(field).is_some_and(|(_, kind)| kind.is_some())) {
            // These records are rejected.
            return Ok(None);
        }
        if !key.is_empty() {
            let key: Vec<String> = key.iter().map(|field| identifier(field)).collect();
            columns.push(format!("PRIMARY KEY ({})", key.join(", ")));
        } else if self.needs_key || config.mode == Some(Mode::Upsert) {
            return Err(Error::stop(format!(
                "the new table {name} needs a primary key for upserts, and the records' key does not name fields of \
                 the row: set `key`, or `mode: insert`"
            )));
        }
        Ok(Some(format!("CREATE TABLE {name} ({})", columns.join(", "))))
    }
}
