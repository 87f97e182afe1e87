//! The outputs of a stage: their topics, and the batches in which they are written.

pub(super) mod assemble;
pub(super) mod repartition;
pub(super) mod topic;
