//! Forms a cluster from a list of seeds (`cluster.seeds`), in any order of starting.
//!
//! ```text
//! no meta.redb ──> waiting: asks the seeds ──┬─ all are empty, and this one has the lowest id ──> founds the cluster
//!                  and answers "empty"       └─ one has a cluster, and admits this broker ──────> joins it
//! meta.redb ─────> member: answers with its cluster, and frees the id of a broker that has lost its disk
//! ```
//!
//! **Invariant**: a broker answers "empty" only while it has no `meta.redb`. The founder creates that file in one step,
//! and no broker founds a cluster without the founder's answer. So no crash leads to a second cluster.

mod decision;
mod known_cluster;
mod member;
mod survey;
mod waiting;

pub(super) use self::member::{answer, ensure_one_cluster, is_formed, watch};
pub(super) use self::survey::{AskSeed, Seeds};
pub(super) use self::waiting::{Found, find_cluster};
