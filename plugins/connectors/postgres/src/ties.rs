//! Decides how captured changes are written to a table whose constraints tie its rows to other rows.
//!
//! The source has checked those constraints, and the effects of their actions are captured, too. So the sink writes as
//! PostgreSQL's own replication does, with `session_replication_role = replica`, and needs no order between rows. It
//! doesn't if the user lacks the right, if that would silence a trigger, or if a related table has rows that no sink has
//! copied. The constraints are then enforced, and the sink stops before an action of theirs could destroy rows.

use std::collections::{BTreeMap, BTreeSet};

use millstream_sdk::prelude::*;
use postgres_client::{Connection, Failure, PARTITIONED_HEADER, Row};

use crate::batch::{Batch, Step, Verb, reshape};
use crate::change::{OP_HEADER, header, is_dropped};
use crate::config::{Cascades, Config};
use crate::copied::{self, Copied, Origin};
use crate::table::Table;
use crate::transaction::Database;

pub(crate) const AS_REPLICA: &str = "SET LOCAL session_replication_role = replica;";
pub(crate) const AS_USUAL: &str = "SET LOCAL session_replication_role TO DEFAULT;";
pub(crate) const GRANT: &str = "GRANT SET ON PARAMETER session_replication_role TO the user";
pub(crate) const MAY_DIFFER: &str = "the changes of the rows that refer to it may come earlier or later";
const INSUFFICIENT_PRIVILEGE: &str = "42501";
/// A condition on `pg_constraint`: ON DELETE CASCADE, SET NULL or SET DEFAULT.
const CASCADES: &str = "confdeltype IN ('c', 'n', 'd')";

/// The constraints of a table and its partitions.
#[derive(Debug, Default)]
pub(crate) struct Ties {
    oid: u32,
    /// The name with the schema, which is the same for all sinks.
    name: String,
    /// True if the table has a deferrable constraint, or is at either end of a foreign key.
    pub(crate) exist: bool,
    /// True if a foreign key refers to the table.
    pub(crate) is_referenced: bool,
    /// True if a DELETE changes the rows that refer to the deleted one.
    pub(crate) cascade: bool,
    /// True if a foreign key to or from the table has an action for ON DELETE or ON UPDATE.
    has_actions: bool,
    /// True if other triggers or rules would fire for a replica.
    has_triggers: bool,
    pub(crate) is_partitioned: bool,
    /// True if tables inherit from it, and no trigger or rule can send its rows there.
    pub(crate) has_separate_heirs: bool,
}

/// Whether the user can write as a replica.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Right {
    Denied,
    Granted,
    /// All sessions of the user are replicas.
    Always,
}

/// The reason why the constraints of a table are enforced.
pub(crate) struct Enforced {
    /// The way to write as a replica.
    pub(crate) remedy: String,
    /// True if a DELETE cascades to rows that no sink has copied.
    pub(crate) has_local_children: bool,
    /// True if a DELETE cascades to copied rows that the source may have kept.
    endangers_copies: bool,
    /// True if the changes of the table itself pass several partitions.
    is_spread: bool,
    /// True if an UPDATE cascades to rows that no sink has copied.
    has_local_followers: bool,
    /// True if a DELETE cascades to a table that has rows or is a copy.
    pub(crate) has_children: bool,
    /// True if a table at the other end of a foreign key is a copy, or is empty and may become one.
    pub(crate) may_await_copies: bool,
    /// The columns whose new values cascade to copied rows that may not have followed at the source.
    pinned: BTreeSet<String>,
}

/// The columns that a step must not change, and the reason with which the sink stops if it would.
#[derive(Clone, Debug)]
pub(crate) struct Pinned {
    pub(crate) columns: Vec<usize>,
    pub(crate) reason: String,
}

#[derive(Default)]
pub(crate) struct Copies {
    right: Option<Right>,
    /// The tables, topics and partitions that this instance has registered.
    registered: BTreeSet<(String, String, u32)>,
}

impl Ties {
    pub(crate) fn load(connection: &mut Connection, oid: u32) -> Result<Self, Failure> {
        let family = with_partitions(&oid.to_string());
        let row = connection.row(&format!(
            "SELECT {}, count(*) > 0, bool_or(confrelid = {family}), bool_or(confrelid = {family} AND {CASCADES}), \
               EXISTS (SELECT FROM pg_catalog.pg_trigger WHERE tgrelid = {family} AND NOT tgisinternal \
                 AND tgenabled IN ('O', 'R')) OR EXISTS (SELECT FROM pg_catalog.pg_rewrite WHERE ev_class = {oid}), \
               EXISTS (SELECT FROM pg_catalog.pg_partitioned_table WHERE partrelid = {oid}), \
               EXISTS (SELECT FROM pg_catalog.pg_inherits WHERE inhparent = {oid}), \
               bool_or(ARRAY[confdeltype, confupdtype] && '{{c,n,d}}') \
             FROM pg_catalog.pg_constraint \
             WHERE confrelid = {family} OR conrelid = {family} AND (contype = 'f' OR condeferrable)",
            root_name(&oid.to_string())
        ))?;
        Ok(Self {
            oid,
            name: row.text(0).to_owned(),
            exist: row.flag(1),
            is_referenced: row.flag(2),
            cascade: row.flag(3),
            has_actions: row.flag(7),
            has_triggers: row.flag(4),
            is_partitioned: row.flag(5),
            has_separate_heirs: row.flag(6) && !row.flag(5) && !row.flag(4),
        })
    }

    /// Returns true if a statement may change other rows than those that it names.
    pub(crate) fn has_side_effects(&self) -> bool {
        self.has_actions || self.has_triggers
    }
}

impl Right {
    /// Tries the setting, outside a transaction. Hosted databases grant it in ways that the catalog does not show.
    pub(crate) fn find(connection: &mut Connection) -> Result<Self> {
        if connection.query("SHOW session_replication_role")?.iter().any(|row| row.text(0) == "replica") {
            return Ok(Self::Always);
        }
        match connection.execute(AS_REPLICA) {
            Ok(_) => Ok(Self::Granted),
            Err(failure) if failure.code == INSUFFICIENT_PRIVILEGE => Ok(Self::Denied),
            Err(failure) => Err(failure.into()),
        }
    }

    fn is_always_replica(self, config: &Config) -> bool {
        self == Self::Always || config.replica == Some(true)
    }

    /// Returns the way to write a table as a replica, if the user or the table itself rules that out.
    fn obstacle(self, config: &Config, ties: &Ties) -> Option<&'static str> {
        match (self, config.replica) {
            (Self::Denied, _) => Some(GRANT),
            (_, Some(false)) => Some("remove `replica: false`"),
            (_, None) if ties.has_triggers => {
                Some("set `replica: true`, which turns off the table's triggers")
            }
            _ => None,
        }
    }
}

impl Enforced {
    /// Returns true if a deleted or changed key could cascade to the wrong rows.
    pub(crate) fn is_unsafe(&self) -> bool {
        self.endangers_copies
            || !self.pinned.is_empty()
            || (self.is_spread && (self.has_local_children || self.has_local_followers))
    }

    /// Returns the ways out for a foreign key with an action.
    pub(crate) fn remedies(&self) -> String {
        format!(
            "Drop that foreign key from the copy, or {}. To let it act, send all tables through one partition to one \
             sink, and set `cascades: in_order`",
            self.remedy
        )
    }

    fn pinned(&self, table: &Table) -> Option<Pinned> {
        (!self.pinned.is_empty()).then(|| Pinned {
            columns: self.pinned.iter().filter_map(|name| table.place(name, 0)).collect(),
            reason: format!(
                "ON UPDATE of a foreign key to {} could change the wrong rows, because {MAY_DIFFER}. {}",
                table.quoted,
                self.remedies()
            ),
        })
    }

    /// Returns the error for a DELETE whose actions may not be those at the source.
    pub(crate) fn refusal(&self, table: &Table, cause: &str) -> Error {
        Error::stop(format!(
            "ON DELETE of a foreign key to {} could destroy other rows, because {cause}. {}",
            table.quoted,
            self.remedies()
        ))
    }
}

/// Registers the copies that a batch writes. This comes before its transaction.
pub(crate) fn register(database: &mut Database<'_>, batch: &Batch, messages: &[Message]) -> Result<()> {
    let Database { connection, offsets, config, copies, .. } = database;
    let steps = batch.steps.iter().filter(|step| is_concerned(step, config));
    let origins: BTreeSet<_> = steps
        .map(|step| {
            (&step.shape.table.ties.name, &messages[step.record].topic, messages[step.record].partition)
        })
        .collect();
    if copies.right.is_none() && !origins.is_empty() {
        copies.right = Some(Right::find(connection)?);
    }
    if copies.right == Some(Right::Denied) && config.replica == Some(true) {
        return Err(Error::stop(format!("`replica` needs a right: {GRANT}")));
    }
    let new = origins.into_iter().map(|(table, topic, partition)| (table.clone(), topic.clone(), partition));
    let new: Vec<_> = new.filter(|origin| copies.registered.insert(origin.clone())).collect();
    copied::register(connection, &offsets.table, &new)
}

/// Marks the steps that are written as a replica. Returns the other tables with captured changes and ties. No table
/// becomes a copy until the open transaction ends.
pub(crate) fn plan(
    database: &mut Database<'_>,
    batch: &mut Batch,
    messages: &[Message],
) -> Result<BTreeMap<String, Enforced>> {
    let Database { connection, offsets, config, copies, .. } = database;
    let mut tables = BTreeMap::new();
    for step in batch.steps.iter().filter(|step| is_concerned(step, config)) {
        tables.insert(&step.shape.table.quoted, &*step.shape.table);
    }
    let mut enforced = BTreeMap::new();
    let Some(right) = copies.right.filter(|_| !tables.is_empty()) else { return Ok(enforced) };
    let copied = match right.is_always_replica(config) {
        true => Copied::new(),
        false => copied::hold(connection, &offsets.table)?,
    };
    for (name, Table { ties, .. }) in tables {
        let found = judge(connection, &copied, config, right, ties)?;
        enforced.extend(found.map(|found| (name.clone(), found)));
    }
    for run in batch.steps.chunk_by_mut(Step::has_shape_of).filter(|run| is_concerned(&run[0], config)) {
        let shape = &run[0].shape;
        let found = enforced.get(&shape.table.quoted);
        // The insert of a row that has moved may be in any partition.
        let may_move = || run.iter().any(|step| may_have_moved(&shape.table, &messages[step.record]));
        if let Some(found) = found
            && matches!(shape.verb, Verb::Delete | Verb::Truncate)
            && (found.endangers_copies || (found.is_spread && found.has_local_children && may_move()))
        {
            return Err(found.refusal(&shape.table, MAY_DIFFER));
        }
        if let Some(found) = found.filter(|found| found.has_children)
            && run
                .iter()
                .map(|step| &messages[step.record])
                .any(|of| is_dropped(of) && header(of, OP_HEADER) != Some(b"d"))
        {
            return Err(
                found.refusal(&shape.table, "a stage has dropped a row that the source may still have")
            );
        }
        reshape(run, |shape| {
            shape.pinned = found.and_then(|found| found.pinned(&shape.table));
            shape.is_replica = found.is_none();
            shape.sets_role = shape.is_replica && right == Right::Granted;
        });
    }
    Ok(enforced)
}

/// Returns the updates whose rows a later step deletes or overwrites. A row with two foreign keys is captured after the
/// first has acted and before the second, so it may refer to a row that is gone. In the copy, both have acted by then.
pub(crate) fn interim_updates(batch: &Batch) -> BTreeSet<usize> {
    let mut later = BTreeMap::new();
    let mut interim = BTreeSet::new();
    for step in batch.steps.iter().rev().filter(|step| step.shape.table.ties.exist) {
        let [_, old_key, key] = step.parts(&batch.lines);
        let keeps_key = old_key == key;
        let next = later.insert((&step.shape.table.quoted, old_key), &step.shape);
        let is_replaced =
            next.is_some_and(|next| next.verb == Verb::Delete || next.columns == step.shape.columns);
        if step.is_update && keeps_key && is_replaced {
            interim.insert(step.record);
        }
    }
    interim
}

fn is_concerned(step: &Step, config: &Config) -> bool {
    step.shape.is_captured && (step.shape.table.ties.exist || config.replica == Some(true))
}

/// Returns true if a delete may be the first half of an UPDATE that has moved its row within a partitioned table. Only
/// `builtin:postgres-changes` marks such a table; for other sources, the copy is taken to have the same form.
pub(crate) fn may_have_moved(table: &Table, delete: &Message) -> bool {
    table.ties.is_partitioned || header(delete, PARTITIONED_HEADER).is_some()
}

/// Looks at the related tables. Returns `None` if the table is written as a replica.
pub(crate) fn judge(
    connection: &mut Connection,
    copied: &Copied,
    config: &Config,
    right: Right,
    ties: &Ties,
) -> Result<Option<Enforced>> {
    if right.is_always_replica(config) {
        return Ok(None);
    }
    let family = with_partitions(&ties.oid.to_string());
    let related = connection.query(&format!(
        "SELECT {}, bool_or(cascades), bool_or(EXISTS (SELECT FROM pg_catalog.pg_class c \
           WHERE c.oid = {} AND pg_catalog.pg_relation_size(c.oid) > 0)) \
         FROM (SELECT conrelid, {CASCADES} FROM pg_catalog.pg_constraint WHERE confrelid = {family} UNION \
           SELECT confrelid, false FROM pg_catalog.pg_constraint WHERE conrelid = {family} AND contype = 'f' \
         ) related (other, cascades) GROUP BY 1",
        root_name("other"),
        with_partitions("other")
    ))?;
    let copy = |name: &str| copied.get(name);
    let is_local = |row: &&Row| row.flag(2) && copy(row.text(0)).is_none();
    let local =
        related.iter().find(|row| row.flag(2) && !copy(row.text(0)).is_some_and(|copy| copy.is_registered));
    let remedy = match (right.obstacle(config, ties), local) {
        (Some(remedy), _) => remedy.to_owned(),
        (None, Some(local)) => format!("set `replica: true` if {} is a copy, too", local.text(0)),
        (None, None) => return Ok(None),
    };
    let own = copy(&ties.name);
    let mut children = related.iter().filter(|row| row.flag(1)).filter_map(|row| copy(row.text(0)));
    // Order alone is not enough. A statement that deletes a parent and gives its children another one sends the delete
    // first, and the source may not have the action at all.
    let is_at_risk = |child: &Origin| {
        config.cascades != Cascades::InOrder || own.is_none_or(|own| !own.is_in_order_with(child))
    };
    let is_spread = own.is_some_and(|own| own.is_spread);
    let has_local_children = related.iter().filter(is_local).any(|row| row.flag(1));
    // Rows that look local may be a copy that has had no change yet.
    let spares_local =
        config.cascades == Cascades::Stop || (is_spread && config.cascades == Cascades::Refuse);
    let endangers_copies = children.any(is_at_risk) || (has_local_children && spares_local);
    let followed = connection.query(&format!(
        "SELECT {}, attname FROM pg_catalog.pg_constraint \
           JOIN pg_catalog.pg_attribute ON attrelid = confrelid AND attnum = ANY (confkey) \
         WHERE confrelid = {family} AND confupdtype IN ('c', 'n', 'd')",
        root_name("conrelid")
    ))?;
    let is_local_child =
        |child: &Row| related.iter().filter(is_local).any(|row| row.text(0) == child.text(0));
    let pinned = followed
        .iter()
        .filter(|row| copy(row.text(0)).map_or(spares_local && is_local_child(row), is_at_risk));
    let pinned = pinned.map(|row| row.text(1).to_owned()).collect();
    Ok(Some(Enforced {
        remedy,
        has_local_children,
        endangers_copies,
        is_spread,
        has_local_followers: followed.iter().any(is_local_child),
        has_children: related.iter().any(|row| row.flag(1) && (row.flag(2) || copy(row.text(0)).is_some())),
        may_await_copies: related.iter().any(|row| !is_local(&row)),
        pinned,
    }))
}

/// Returns the right side of a comparison with the OIDs of a table and its partitions.
fn with_partitions(oid: &str) -> String {
    format!("ANY (ARRAY(SELECT relid::oid FROM pg_catalog.pg_partition_tree({oid}::oid)) || {oid}::oid)")
}

/// Returns the SQL for the name of a table, or of the table whose partition it is.
pub(crate) fn root_name(oid: &str) -> String {
    format!(
        "(pg_catalog.pg_identify_object('pg_catalog.pg_class'::regclass, \
         coalesce(pg_catalog.pg_partition_root({oid}::oid)::oid, {oid}::oid), 0)).identity"
    )
}
