//! Consumer groups (KIP-848): the coordinator assigns the partitions, and each member follows by its heartbeats.
//!
//! ```text
//! members, subscriptions or topics change   group epoch + 1
//! the assignor runs                         target epoch = group epoch
//! a member gives up what it loses           member epoch = target epoch; it gets the partitions that are free
//! ```
//! `group` holds the members and counts the holders of each partition. `reconcile` computes the target and moves
//! members towards it. `heartbeat` and `classic_members` handle the requests of the two protocols, and `migration`
//! converts a group between its two kinds. `storage` and `outbox` write and load the state. `reports` lets a revocation
//! wait for a slow member, and `new_topics` lets a pattern's topic wait for all members.
//!
//! The offsets are not here: the empty classic group of the same id has them, so they stay through every conversion.

mod group;
mod member;
mod new_topics;
mod outbox;

mod classic_members;
mod commit;
mod heartbeat;
mod migration;
mod reconcile;
mod reports;
mod storage;

pub(super) use group::ConsumerGroup;
pub(super) use storage::StoredGroup;
