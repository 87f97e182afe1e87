//! Replication: followers copy their leaders' logs.
//!
//! For each pair of brokers, one connection, opened by the follower, carries all partitions that one of them leads
//! and the other follows. The follower sends its position once, and then only how far it has synced. The leader sends
//! new records while it writes them to its own disk, so that all disks sync at the same time. Neither side polls: the
//! cost of a batch depends on its size, not on the number of partitions.
//!
//! ```text
//! LocalTopics::reconcile -> Fetchers: a task for each leader == FollowerMessage ==> Session (one for each follower)
//!                             | Following                     <== Shipment ========   | Shipping
//!                             | Partition::replicate                                  | Partition::follow, Log::read
//!                             v                                                       v Partition::replicated
//!                            log: flushed -> ReadySlots -> Flushed                        high watermark, ISR
//! ```
//!
//! **Invariant**: a follower reports a flushed offset only after the leader has found the follower's log to be a
//! prefix of its own, and only for the subscription in which the leader has found that.

mod fetcher;
mod fetchers;
mod following;
mod isr;
mod message;
mod session;
mod shipping;
mod subscriptions;
mod throttle;

pub(crate) use self::fetcher::Unwritten;
pub(crate) use self::fetchers::Fetchers;
pub(crate) use self::isr::keep_isr;
pub(crate) use self::message::Replicate;
pub(crate) use self::session::Followers;
