//! The state of a run: its start from the saved position, and the checks that nothing was changed behind its back.

use millstream_sdk::prelude::*;
use millstream_sdk::run::connector::{self, Figure};
use postgres_client::{Connection, Failure, Types, literal};

use crate::config::{Config, Format, OnStaleRows, source_name};
use crate::history::{Landmark, check_landmark};
use crate::outbox::Outbox;
use crate::position::{Lsn, Position, Progress, READ_AGAIN, RESET, Read};
use crate::publication::{Membership, Publication};
use crate::replication::Replication;
use crate::shape::first_shapes;
use crate::slot::{Server, Slot, VERSION_FAILOVER};
use crate::table::{Table, check_heirs};
use crate::{guard, watch};

/// The query for the server's time.
pub(crate) const NOW_MS: &str = "SELECT (extract(epoch FROM clock_timestamp()) * 1000)::bigint";
const REMOVED: &str = "its key was altered, and it has left the publication while it had no replica identity";

pub(crate) struct Capture<'a> {
    pub(crate) config: &'a Config,
    /// An ordinary connection, for the catalog.
    pub(crate) sql: Connection,
    pub(crate) types: Types,
    /// In the order of the configuration.
    pub(crate) tables: Vec<Table>,
    pub(crate) publication: Publication,
    pub(crate) outbox: Outbox<'a>,
}

impl<'a> Capture<'a> {
    /// Connects, sets up publication and slot, and saves a position with the tables of the configuration.
    pub(crate) fn start(source: &'a mut Source, config: &'a Config) -> Result<Self> {
        let mut stored = source.load_position()?;
        let is_emptied = stored.take_if(|bytes| bytes.is_empty()).is_some();
        let saved = stored.map(|bytes| Position::parse(&bytes)).transpose()?;
        let mut sql = Connection::open(&config.connection)?;
        // With `row_security` off, a policy causes an error and hides no row.
        // The server overestimates recursive queries of the catalog, and would compile them each time.
        sql.set(&[("row_security", "off"), ("jit", "off")])?;
        sql.keep_open()?;
        sql.limit_messages(config.max_row_bytes.max(64 << 10));
        let Server { version, is_standby, problems } = Server::read(&mut sql)?;
        if is_standby && saved.is_some() {
            return Err(Error::retry("the server is a standby: promote it, or connect to the primary"));
        }
        if !problems.is_empty() {
            return Err(Error::stop(problems.join("; ")));
        }
        let publication = Publication::of(config, version);
        // This comes before all other reasons to stop.
        publication.protect(&mut sql)?;
        let mut replication = Replication::open(config)?;
        if let Some(position) = &saved {
            check_database(&mut sql, &replication, position, config)?;
            Slot::of(&mut sql, position)?;
        }
        let tables = describe_tables(&mut sql, config)?;
        // The slot of an earlier run still has the deletes since then. A slot that the user has made may be unused,
        // unless a reset has emptied the position.
        let was_reset = saved.is_none()
            && (is_emptied || publication.is_ours || config.slot() == source_name())
            && Slot::find(&mut sql, &config.slot())?.is_some_and(|slot| !slot.is_lost)
            && publication.find(&mut sql)?.is_some();
        let mut position = match saved {
            Some(position) => position,
            None => first_position(&mut sql, &mut replication, config, &publication, &tables, version)?,
        };
        position.timeline = Some(replication.history.current);
        drop(replication);
        let outbox = Outbox::new(source, position);
        let mut capture = Self { config, sql, types: Types::default(), tables, publication, outbox };
        check_landmark(&mut capture)?;
        capture.adopt_tables(was_reset)?;
        if capture.publication.is_ours {
            guard::install(&mut capture.sql, &capture.publication.name)?;
        }
        Ok(capture)
    }

    /// Opens a further connection to the position's database.
    pub(crate) fn replication(&self) -> Result<Replication> {
        let replication = Replication::open(self.config)?;
        let position = &self.outbox.position;
        if replication.database != position.database || Some(replication.history.current) != position.timeline
        {
            return Err(Error::retry("another server has taken the address of PostgreSQL"));
        }
        Ok(replication)
    }

    /// Shows the slot's lag in the status. Returns an error if slot or publication no longer have all changes.
    pub(crate) fn report(&mut self, text: &str, more: Option<Figure>) -> Result<()> {
        self.publication.protect(&mut self.sql)?;
        let slot = Slot::of(&mut self.sql, &self.outbox.position)?;
        let figures = [Figure::bytes("slot lag", slot.lag_bytes), Figure::bytes("WAL kept", slot.kept_bytes)];
        connector::set_status(text, &more.into_iter().chain(figures).collect::<Vec<_>>());
        metrics::gauge("slot_lag_bytes", slot.lag_bytes as f64)?;
        metrics::gauge("wal_kept_bytes", slot.kept_bytes as f64)
    }

    /// Returns an error if the changes of a table are no longer published, or have not been for a while.
    pub(crate) fn check_tables(&mut self) -> Result<()> {
        self.entries()?;
        let names: Vec<_> = self.config.tables.iter().map(|table| literal(&table.name)).collect();
        let named =
            self.sql.query(&format!("SELECT to_regclass(unnest(ARRAY[{}]))::oid", names.join(", ")))?;
        for ((table, wanted), named) in self.tables.iter().zip(&self.config.tables).zip(named) {
            if named.get(0).is_some_and(|oid| oid != table.oid.to_string()) {
                return Err(replaced(&wanted.name));
            }
        }
        check_heirs(&mut self.sql, self.config)?;
        let mut partitioned = self.tables.iter().filter(|table| table.is_partitioned);
        partitioned.try_for_each(|table| table.check_identity(&mut self.sql))
    }

    /// Reads the columns and the key of a table again.
    pub(crate) fn describe_again(&mut self, at: usize) -> Result<()> {
        let wanted = &self.config.tables[at];
        let table = Table::describe(&mut self.sql, self.config, wanted)?;
        if table.oid != self.tables[at].oid {
            return Err(replaced(&wanted.name));
        }
        self.tables[at] = table;
        Ok(())
    }

    /// Returns the tables' entries in the publication. Those of tables in the position must be unchanged.
    fn entries(&mut self) -> Result<Vec<Option<Membership>>> {
        let name = &self.publication.name;
        let lost =
            |cause| Error::stop(format!("the publication {name} {cause}. Changes may be missing. {RESET}"));
        let revision = self.publication.find(&mut self.sql)?.ok_or_else(|| lost("was dropped"))?;
        if self.outbox.position.publication.is_some_and(|earlier| revision.is_reverted(earlier)) {
            return Err(lost("was altered or replaced"));
        }
        self.outbox.position.publication = Some(revision);
        let entries = self.publication.entries(&mut self.sql, &self.tables)?;
        for (table, entry) in self.tables.iter().zip(&entries) {
            let is_unchanged = |known: &Progress| {
                entry.is_some_and(|now| {
                    now.entry == known.entry && (known.route.is_none() || now.route == known.route)
                })
            };
            if !self.outbox.position.tables.get(&table.oid).is_none_or(is_unchanged) {
                let known = self.outbox.position.progress(table.oid)?.entry;
                if guard::removed_entries(&mut self.sql, name)?.contains(&known) {
                    table.check_identity(&mut self.sql)?;
                    return Err(removed(table, self.config));
                }
                let reason =
                    "it was dropped or made unlogged, or has left the publication. Changes may be missing";
                return Err(table.refused(&format!("{reason}. {READ_AGAIN}")));
            }
        }
        Ok(entries)
    }

    /// Publishes the tables that the guard has removed, and begins them again with a TRUNCATE.
    fn reload_removed_tables(&mut self) -> Result<()> {
        let removed = guard::removed_entries(&mut self.sql, &self.publication.name)?;
        for at in 0..self.tables.len() {
            let table = &self.tables[at];
            let known = self.outbox.position.tables.get_mut(&table.oid);
            let Some(progress) = known.filter(|known| removed.contains(&known.entry)) else { continue };
            self.publication.include(&mut self.sql, std::slice::from_ref(table))?;
            let added = self.publication.entries(&mut self.sql, std::slice::from_ref(table))?.pop().flatten();
            progress.entry = added.ok_or_else(|| self.publication.lacks(table))?.entry;
            let now = self.sql.row(NOW_MS)?;
            watch::settle(self, at, Some(REMOVED.to_owned()), now.number(0)?)?;
        }
        Ok(())
    }

    /// Brings publication and position in line with the configuration.
    fn adopt_tables(&mut self, was_reset: bool) -> Result<()> {
        let known = &mut self.outbox.position.tables;
        let is_gone = |oid: &u32| !self.tables.iter().any(|table| table.oid == *oid);
        for oid in known.keys().copied().filter(is_gone).collect::<Vec<_>>() {
            let name = &known[&oid].name;
            if self.config.tables.iter().any(|table| table.name == *name) {
                return Err(replaced(name));
            }
            known.remove(&oid);
        }
        if self.config.on_stale_rows == OnStaleRows::Reload {
            self.reload_removed_tables()?;
        }
        self.entries()?;
        self.publication.retain(&mut self.sql, &self.tables)?;
        self.publication.include(&mut self.sql, &self.tables)?;
        let entries = self.entries()?;
        let mut shapeless = Vec::new();
        for ((table, wanted), entry) in self.tables.iter().zip(&self.config.tables).zip(entries) {
            let Membership { entry, route } = entry.ok_or_else(|| self.publication.lacks(table))?;
            let progress = self.outbox.position.tables.entry(table.oid).or_default();
            progress.entry = entry;
            progress.route = route;
            progress.was_reset |= was_reset && self.config.snapshot;
            if self.publication.may_send_generated() {
                progress.generated.extend(table.generated.iter().cloned());
            }
            progress.name.clone_from(&wanted.name);
            let is_wanted =
                if progress.again.is_some() { self.config.read_again } else { self.config.snapshot };
            if !is_wanted {
                if progress.read != Read::All && progress.again.is_none() {
                    progress.keys = None;
                }
                progress.read = Read::All;
                progress.again = None;
            }
            if !self.config.watches_tables() {
                progress.shape = None;
                progress.keys = None;
                progress.doubt = None;
            } else if progress.shape.is_none() && progress.read != Read::Nothing {
                shapeless.push(table.clone());
            }
        }
        self.outbox.position.set_shapes(first_shapes(&mut self.sql, &shapeless)?);
        if self.config.format == Format::Debezium {
            self.outbox.begin_epochs(&mut self.sql)?;
        }
        self.outbox.save()
    }
}

/// Returns the error for a table that the guard has removed. The next start reloads it, if that is allowed.
fn removed(table: &Table, config: &Config) -> Error {
    if config.on_stale_rows == OnStaleRows::Reload {
        return Error::retry(format!("table {}: {REMOVED}", table.label()));
    }
    let reload = match config.format {
        Format::Debezium => "; or set `on_stale_rows: reload` to produce a TRUNCATE and all rows",
        Format::Rows => "",
    };
    table.refused(&format!("{REMOVED}. Changes may be missing. {READ_AGAIN}{reload}"))
}

fn replaced(name: &str) -> Error {
    Error::stop(format!("table {name}: another table has taken its name. {READ_AGAIN}"))
}

fn describe_tables(sql: &mut Connection, config: &Config) -> Result<Vec<Table>> {
    let mut tables: Vec<Table> = Vec::new();
    for wanted in &config.tables {
        let table = Table::describe(sql, config, wanted)?;
        if tables.iter().any(|other| other.oid == table.oid) {
            return Err(table.refused("`tables` names it twice"));
        }
        tables.push(table);
    }
    check_heirs(sql, config)?;
    Ok(tables)
}

fn check_database(
    sql: &mut Connection,
    replication: &Replication,
    position: &Position,
    config: &Config,
) -> Result<()> {
    if replication.database == position.database {
        let confirmed = Slot::find(sql, &position.slot)?.and_then(|slot| slot.confirmed);
        replication.history.check(position, confirmed)?;
    }
    let address = config.connection.address();
    let problem = if replication.database != position.database {
        format!("the database at {address} is another one than that of the saved position")
    } else if replication.wal_end < position.lsn {
        format!(
            "the WAL at {address} ends before the saved position: the database was restored from a backup"
        )
    } else if config.slot() != position.slot {
        format!("the saved position belongs to the replication slot {}: set that as `slot`", position.slot)
    } else {
        return Ok(());
    };
    Err(Error::stop(format!("{problem}. {RESET}")))
}

/// Creates the publication and then the slot, which can't decode WAL from before its publication. A slot that exists is
/// from before a reset, from a run that was killed before its first position, or the user's.
fn first_position(
    sql: &mut Connection,
    replication: &mut Replication,
    config: &Config,
    publication: &Publication,
    tables: &[Table],
    version: u32,
) -> Result<Position> {
    let name = config.slot();
    let mut slot = Slot::find(sql, &name)?;
    if let Some(used @ Slot { user: Some(process), .. }) = &slot {
        used.check_owner(&name)?;
        return Err(Error::retry(format!(
            "process {process} of PostgreSQL uses the replication slot {name}"
        )));
    }
    if slot.take_if(|slot| slot.is_lost).is_some() {
        replication.run(sql, "drop the invalidated slot", &format!("DROP_REPLICATION_SLOT \"{name}\""))?;
    }
    if publication.find(sql)?.is_none() {
        if slot.is_some() && !config.snapshot {
            return Err(Error::stop(format!(
                "the replication slot {name} exists without its publication: name that as `publication`, or drop the slot"
            )));
        }
        publication.create(sql)?;
    }
    // A table that can't be published must leave no slot behind, which would keep WAL.
    publication.retain(sql, tables)?;
    publication.include(sql, tables)?;
    let lsn = match slot.and_then(|slot| slot.confirmed) {
        Some(confirmed) => confirmed,
        None => {
            let options = if version < VERSION_FAILOVER {
                "NOEXPORT_SNAPSHOT"
            } else {
                "(SNAPSHOT 'nothing', FAILOVER true)"
            };
            let command = format!("CREATE_REPLICATION_SLOT \"{name}\" LOGICAL pgoutput {options}");
            let created = replication.run(sql, "create the replication slot", &command)?;
            Lsn::parse(created.first().ok_or_else(Failure::malformed)?.text(1))?
        }
    };
    let landmark = Some(Landmark { lsn, commit: None });
    Ok(Position { database: replication.database.clone(), slot: name, lsn, landmark, ..Position::default() })
}
