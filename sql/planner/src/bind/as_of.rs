//! The two ways to write a join as of a time: FOR SYSTEM_TIME AS OF, and LATERAL with the latest row.

use millstream_sql_program::{Field, ReadMode, Sort};
use millstream_sql_scalar::SqlError;
use millstream_sql_value::{Expr, Function, Type};
use sqlparser::ast::{self, TableFactor};

use super::names::rename;
use super::{Binder, Relation, Selection};
use crate::catalog::Purpose;
use crate::syntax::{Result, as_of, object_name, unsupported};
use crate::tree::{IdSet, Join, Node, Op, Role, comparison};

impl Binder<'_> {
    /// Returns the right input of any join, and gives the join its role.
    pub(super) fn right_input(
        &mut self,
        left: &mut Relation,
        factor: &TableFactor,
        join: &mut Join,
    ) -> Result<Relation> {
        let (mut right, alias) = match factor {
            TableFactor::Table { name, alias, args: Some(arguments), sample: None, .. }
                if let Some(time) = as_of(arguments) =>
            {
                (self.versions(left, &object_name(name).0, time, join)?, alias)
            }
            TableFactor::Derived { lateral: true, subquery, alias, sample: None } => {
                (self.latest(left, subquery, join)?, alias)
            }
            _ => return self.factor(factor),
        };
        alias.iter().try_for_each(|alias| rename(&mut right.items, alias))?;
        Ok(right)
    }

    fn versions(
        &mut self,
        left: &mut Relation,
        name: &str,
        time: &ast::Expr,
        join: &mut Join,
    ) -> Result<Relation> {
        let mut right = self.named(name, join.place)?;
        let Op::Scan(scan) = &mut right.node.op else {
            return Err(SqlError::new(join.place, "FOR SYSTEM_TIME AS OF needs a topic"));
        };
        let timestamp = scan.fields.iter().find(|(_, field)| *field == Field::Timestamp);
        let is_time = |ty| matches!(ty, Type::Timestamp | Type::Timestamptz);
        let unnamed = scan.fields.iter().find_map(|(_, field)| match field {
            Field::Json(column, ty) if is_time(*ty) && scan.time.is_none() => Some(column),
            _ => None,
        });
        if let Some(column) = unnamed {
            let topic = &scan.topic;
            if self.purpose == Purpose::Stage {
                let message = format!(
                    "the versions of {topic} can take effect at {column:?} or at their records' timestamps"
                );
                let remedy = format!("choose in \"time\": {{{topic}: {column}}} or {{{topic}: _timestamp}}");
                return Err(SqlError::new(join.place, message).remedy(remedy));
            }
            // The console has no setting for the time, and shows this beside the result.
            let message = format!(
                "the versions of {topic} take effect at their records' timestamps, not at {column:?}, so an event \
                 before such a timestamp does not find its version"
            );
            let remedy =
                format!("pass --time {topic}={column} or --time {topic}=_timestamp to `millstream sql`");
            self.warnings.push(SqlError::new(join.place, message).remedy(remedy));
        }
        scan.time = scan.time.take().or(timestamp.map(|(id, _)| Expr::Column(*id)));
        scan.has_versions = true;
        let Some(Expr::Column(version)) = scan.time else {
            return Err(SqlError::new(join.place, format!("{name} has no time"))
                .remedy("name its column in \"time\""));
        };
        self.ids.event_times.entry(version).or_default();
        join.role = Role::AsOf { times: [self.time_column(left, time)?.0, version], is_strict: false };
        Ok(right)
    }

    /// Finds the key of the versions. For a table, other equalities are conditions on the version that is found.
    pub(super) fn key_versions(&mut self, inputs: [&mut Node; 2], join: &mut Join) -> Result<()> {
        let keys = match &inputs[1].op {
            Op::Scan(scan) if scan.mode == ReadMode::Table => scan.keys.clone(),
            _ => {
                join.take_keys(inputs, &mut self.ids, |_| true);
                if join.keys.is_empty() {
                    let error =
                        SqlError::new(join.place, "a join as of a time needs the key of its versions");
                    return Err(
                        error.remedy("compare it with = in ON; for versions without a key, use LATERAL")
                    );
                }
                return Ok(());
            }
        };
        join.take_keys(inputs, &mut self.ids, |right| {
            keys.iter().flatten().any(|id| *right == Expr::Column(*id))
        });
        let compared: IdSet = join.keys.iter().map(|[_, right]| *right).collect();
        if keys.iter().any(|key| key.is_subset(&compared)) {
            return Ok(());
        }
        let error =
            SqlError::new(join.place, "a join as of a time must compare the whole primary key of its table");
        Err(error.remedy("mark the key with \"primary key\" in the topic's \"columns\", or compare _key"))
    }

    fn latest(&mut self, left: &mut Relation, query: &ast::Query, join: &mut Join) -> Result<Relation> {
        let Selection { relation: mut right, offset, limit, correlated, place } =
            self.inner_query(query, &left.items, true)?;
        join.conditions = correlated;
        join.take_keys([&mut left.node, &mut right.node], &mut self.ids, |_| true);
        let bounds = std::mem::take(&mut join.conditions);
        let is_time = |id| {
            left.items
                .iter()
                .any(|item| item.id == id && matches!(item.ty, Type::Timestamp | Type::Timestamptz))
        };
        if let ([bound], [Sort { column, is_descending: true, .. }], 0, Some(1)) =
            (&bounds[..], &right.order.clone()[..], offset, limit)
            && let Some((function, [&Expr::Column(time), version])) =
                comparison(&bound.expr, &left.node.defined())
            && matches!(function, Function::Greater | Function::GreaterOrEqual)
            && *version == Expr::Column(*column)
            && is_time(time)
        {
            self.choose_event_time(&mut left.node, time);
            self.choose_event_time(&mut right.node, *column);
            join.role = Role::AsOf { times: [time, *column], is_strict: function == Function::Greater };
            return Ok(right);
        }
        let form =
            "write (SELECT … FROM r WHERE r.key = l.key AND r.time <= l.time ORDER BY r.time DESC LIMIT 1)";
        Err(unsupported(place, "this form of LATERAL").remedy(form))
    }
}
