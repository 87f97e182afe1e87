//! The operators that have state.

mod aggregate;
mod answers;
mod as_of;
mod copies;
mod join;
mod panes;
mod sessions;
mod table;
mod top;

use millstream_sdk::Result;
use millstream_sql_program::Operator as Plan;

use crate::bags::Bags;
use crate::context::Operator;

pub(crate) fn open(plan: Plan) -> Result<Box<dyn Operator>> {
    Ok(match plan {
        Plan::Rows { has_versions } => Box::new(table::Table::open(has_versions)?),
        Plan::Answers(_) => Box::new(answers::Answers(Bags::open("answers")?)),
        Plan::Aggregate(plan) => Box::new(aggregate::Groups::open(plan)?),
        Plan::Panes(plan) => Box::new(panes::OpenPanes { plan, panes: Bags::open("panes")? }),
        Plan::Join(plan) => Box::new(join::Sides::open(plan)?),
        Plan::AsOf(plan) => Box::new(as_of::Versions { plan, versions: Bags::open("versions")? }),
        Plan::Top(plan) => Box::new(top::Ranking::open(plan)?),
        Plan::Sessions(plan) => Box::new(sessions::OpenSessions::open(plan)?),
        Plan::Copies => Box::new(copies::Copies(Bags::open("rows")?)),
    })
}
