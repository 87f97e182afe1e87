//! Refuses a pipeline in which a foreign key of the copy would act on other rows than it did at the source.

use millstream_sdk::prelude::*;
use millstream_sdk::run::copies::{Feed, Table};
use postgres_client::{Connection, literal};

use crate::config::{Cascades, Config, Mode, is_name};
use crate::copied::{self, Copied, Origin};
use crate::ties::{MAY_DIFFER, Right, Ties, judge, root_name};

pub(crate) fn refusal(feeds: &[Feed], config: &Config) -> Result<Option<String>> {
    if config.mode == Some(Mode::Insert) || config.cascades == Cascades::Stop {
        return Ok(None);
    }
    let connection = &mut Connection::open(&config.connection)?;
    let names: Vec<_> = feeds
        .iter()
        .map(|feed| target(feed, config).map_or("NULL".to_owned(), |name| literal(&name)))
        .collect();
    let tables = connection.query(&format!(
        "SELECT found::oid, {}, EXISTS (SELECT FROM pg_catalog.pg_constraint WHERE found IN \
           (confrelid, pg_catalog.pg_partition_root(confrelid)) AND ARRAY[confdeltype, confupdtype] && '{{c,n,d}}') \
         FROM unnest(ARRAY[{}]::text[]) WITH ORDINALITY given (name, place), pg_catalog.to_regclass(name) found \
         ORDER BY place",
        root_name("found"),
        names.join(", ")
    ))?;
    let mut copied = copied::read(connection, &config.offsets_table())?;
    let mut planned = Copied::new();
    let mut parents = Vec::new();
    for (feed, table) in feeds.iter().zip(&tables).filter(|(_, table)| table.get(0).is_some()) {
        let origin = planned.entry(table.text(1).to_owned()).or_insert_with(|| Origin {
            topic: feed.table.topic.clone(),
            sequence: feed.sequence,
            is_spread: false,
            is_registered: copied.contains_key(table.text(1)),
        });
        origin.is_spread |= feed.sequence.is_none() || feed.sequence != origin.sequence;
        if feed.other_sink.is_none() && table.flag(2) {
            parents.push(table);
        }
    }
    let right = Right::find(connection)?;
    copied.extend(planned);
    for parent in parents {
        let ties = Ties::load(connection, parent.number(0)?)?;
        let Some(enforced) = judge(connection, &copied, config, right, &ties)? else { continue };
        let (cause, remedies) = if ties.is_partitioned && enforced.has_local_children {
            let cause = "a row that moves between the table's partitions is captured as a delete";
            (cause, format!("Drop that foreign key from the copy, or {}", enforced.remedy))
        } else if enforced.is_unsafe() {
            (MAY_DIFFER, enforced.remedies())
        } else {
            continue;
        };
        return Ok(Some(format!(
            "can't copy the table {}: ON DELETE or ON UPDATE of a foreign key to it could change the wrong rows, because \
             {cause}. {remedies}. If no key is ever deleted or changed, set `cascades: stop`",
            parent.text(1)
        )));
    }
    Ok(None)
}

/// Returns the table to which a feed is written, for SQL. Returns `None` if it is in another database.
fn target(feed: &Feed, own: &Config) -> Option<String> {
    let other: Option<Config> = feed.other_sink.as_deref().map(serde_json::from_str).transpose().ok()?;
    let config = other.as_ref().unwrap_or(own);
    let database = |of: &Config| (of.connection.address(), of.connection.database.clone());
    let Table { schema, name, topic } = &feed.table;
    let name =
        config.table_name().replace("{topic}", topic).replace("{schema}", schema).replace("{table}", name);
    (database(config) == database(own) && is_name(&name)).then(|| config.qualified(&name))
}
