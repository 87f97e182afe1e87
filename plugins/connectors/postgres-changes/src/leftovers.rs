//! The things that stay in the database when the source does not run, and their removal.

use millstream_sdk::{Error, Result};
use postgres_client::{Connection, identifier, literal};

use crate::config::Config;
use crate::guard;
use crate::slot::Slot;

/// The server frees a slot a moment after the source has disconnected. It gets this many tenths of a second.
const RELEASE_WAITS_MAX: u32 = 80;
const PUBLICATION_HARM: &str = "SET UNLOGGED fails on a published table, and so do UPDATE and DELETE on one that loses its \
    replica identity, or that has REPLICA IDENTITY FULL and gets a virtual generated column";

pub(crate) fn stop_warning(config: &Config) -> Option<String> {
    let slot = config.slot();
    let publication = match config.publication {
        Some(_) => String::new(),
        None => format!(
            " DROP PUBLICATION \"{slot}\"; Until then, if the source's user is not a superuser, {PUBLICATION_HARM}"
        ),
    };
    Some(format!(
        "while the source does not run, PostgreSQL at {} keeps all WAL for its replication slot, which can fill the disk. \
         If the source will not run again: SELECT pg_drop_replication_slot('{slot}');{publication}",
        config.connection.address()
    ))
}

pub(crate) fn list(config: &Config) -> Vec<String> {
    let slot = config.slot();
    let of_slot = format!(
        "the replication slot {slot} stays in the database {} at {}. It keeps all WAL, which can fill the disk. To remove \
         it: SELECT pg_drop_replication_slot('{slot}');",
        config.connection.database,
        config.connection.address()
    );
    let of_publication = match &config.publication {
        Some(name) => users_publication(name),
        None => format!(
            "the publication {slot} stays, with the schema {} and its event triggers if the source could create them. \
             Without those triggers, {PUBLICATION_HARM}. To remove all of it: DROP PUBLICATION \"{slot}\";",
            guard::name(&slot)
        ),
    };
    vec![of_slot, of_publication]
}

fn users_publication(name: &str) -> String {
    format!(
        "the publication {name} is yours, so it stays even after a clean-up. {PUBLICATION_HARM}. If nothing else reads it: \
         DROP PUBLICATION {};",
        identifier(name)
    )
}

pub(crate) fn remove(config: &Config) -> Result<Vec<String>> {
    let mut sql = Connection::open(&config.connection)?;
    let name = config.slot();
    let mut done = Vec::new();
    // The slot comes first: if another client reads it, that client also needs the publication.
    if drop_slot(&mut sql, &name)? {
        done.push(format!("dropped the replication slot {name}"));
    }
    if let Some(publication) = &config.publication {
        done.push(users_publication(publication));
        return Ok(done);
    }
    let has_guard = guard::exists(&mut sql, &name)?;
    if !sql.query(&format!("SELECT FROM pg_publication WHERE pubname = {}", literal(&name)))?.is_empty() {
        let dropped = sql.execute(&format!("DROP PUBLICATION {}", identifier(&name)));
        dropped.map_err(|failure| failure.during("can't drop the publication"))?;
        done.push(format!("dropped the publication {name}"));
    }
    if has_guard {
        guard::remove(&mut sql, &name)?;
        done.push(format!("dropped the schema {} and its event triggers", guard::name(&name)));
    }
    Ok(done)
}

/// Returns false if the slot did not exist.
fn drop_slot(sql: &mut Connection, name: &str) -> Result<bool> {
    for _ in 0..RELEASE_WAITS_MAX {
        let Some(slot) = Slot::find(sql, name)? else { return Ok(false) };
        slot.check_owner(name)?;
        if slot.user.is_none() {
            let dropped = sql.query(&format!("SELECT pg_drop_replication_slot({})", literal(name)));
            dropped.map_err(|failure| failure.during("can't drop the replication slot"))?;
            return Ok(true);
        }
        sql.query("SELECT pg_sleep(0.1)")?;
    }
    Err(Error::retry(format!("a client still reads the replication slot {name}: see pg_stat_replication")))
}
