//! The kinds of groups, their states, and the transitions of a classic group.

use derive_more::Display;

/// The protocol with which a group assigns its partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum GroupType {
    Classic,
    Consumer,
}

impl GroupType {
    /// Returns Kafka's name for the type.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
        }
    }
}

/// ```text
/// Empty -> PreparingRebalance -> CompletingRebalance -> Stable
///   ^  |      |    ^   ^                 |               |
///   |  |      |    |   +-----------------+---------------+  a member joins, leaves or changes
///   |  v      |    |
///   | Dead    +----+----> Empty                             the last member has left
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Display, Default)]
pub enum GroupState {
    /// No members; committed offsets may remain.
    #[default]
    Empty,
    /// Waits for the members to join. Their joins are parked.
    PreparingRebalance,
    /// The next generation has started and waits for its leader's assignment.
    CompletingRebalance,
    /// Every member has its assignment or can fetch it.
    Stable,
    /// The group is being deleted.
    Dead,
    /// Consumer groups only: the target assignment is out of date.
    Assigning,
    /// Consumer groups only: not all members have reached their target.
    Reconciling,
}

impl GroupState {
    pub const ALL: [Self; 7] = [
        Self::Empty,
        Self::PreparingRebalance,
        Self::CompletingRebalance,
        Self::Stable,
        Self::Dead,
        Self::Assigning,
        Self::Reconciling,
    ];

    /// Returns Kafka's name for the state, as clients and tools print it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
            Self::Dead => "Dead",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
        }
    }

    /// True if a rebalance can start in this state.
    pub(super) fn can_rebalance(self) -> bool {
        self.leads_to(Self::PreparingRebalance)
    }

    /// True if the transition to `next` is allowed.
    pub(super) fn leads_to(self, next: Self) -> bool {
        use GroupState::{CompletingRebalance, Dead, Empty, PreparingRebalance, Stable};
        match next {
            PreparingRebalance => matches!(self, Empty | CompletingRebalance | Stable),
            CompletingRebalance => matches!(self, PreparingRebalance),
            Stable => matches!(self, CompletingRebalance),
            // Dead -> Empty: the group's deletion could not be written.
            Empty => matches!(self, PreparingRebalance | Dead),
            Dead => matches!(self, Empty),
            Self::Assigning | Self::Reconciling => false,
        }
    }
}
