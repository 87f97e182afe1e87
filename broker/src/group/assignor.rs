//! The assignors of consumer groups. Each gives every subscribed partition to exactly one subscriber of its topic.

mod quotas;
mod range;
mod uniform;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use super::{Assignment, GroupInstanceId, MemberId};
use crate::ids::TopicId;

/// A value of `group.remote.assignor`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Assignor {
    Uniform,
    Range,
}

/// A member, as an assignor sees it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Subscriber<'a> {
    pub(super) member_id: &'a MemberId,
    pub(super) instance_id: Option<&'a GroupInstanceId>,
    pub(super) topics: &'a BTreeSet<TopicId>,
    /// The last target. It may overlap with that of other members, or name partitions that no longer exist.
    pub(super) current: &'a Assignment,
}

impl Assignor {
    pub const ALL: [Self; 2] = [Self::Uniform, Self::Range];

    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|assignor| assignor.name() == name)
    }

    /// Returns the target of each member, in the order of `members`. Topics without a partition count are skipped.
    pub(super) fn assign(
        self,
        members: &[Subscriber<'_>],
        partition_counts: &BTreeMap<TopicId, i32>,
    ) -> Vec<Assignment> {
        match self {
            Self::Uniform => uniform::assign(members, partition_counts),
            Self::Range => range::assign(members, partition_counts),
        }
    }
}
