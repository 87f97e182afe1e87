//! The settings of a query's stage, and the states that its plan may continue.

use millstream_sql_program::Late;

use crate::catalog::Purpose;
use crate::query::Query;

#[derive(Clone, Debug, Default)]
pub struct Options {
    pub purpose: Purpose,
    /// The columns of the result that become the records' keys.
    pub key: Option<Vec<String>>,
    /// How far a record may lag behind the event time.
    pub grace_ms: i64,
    pub late: Option<Late>,
    /// The time zone of the session. Default: UTC.
    pub zone: Option<String>,
    /// The [ids](crate::Query::state_id) of the states that the pipeline has now. A plan that continues one is preferred.
    pub applied_states: Vec<u32>,
    /// The query that the stage runs now. If that has gained aggregates, a plan that continues its states is preferred.
    pub applied: Option<Query>,
    /// True if the plan may continue the states of `applied` with more aggregates, which then lack the earlier records.
    pub may_extend_states: bool,
    /// True if it may continue them with other conditions or arguments, which then apply only to later records.
    pub may_amend_states: bool,
}
