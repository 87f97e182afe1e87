//! Applies records to the groups: all records while the partition is loaded, and then those of offsets once they are
//! written. The groups change their members by themselves.

use super::super::classic_group::ClassicGroup;
use super::super::offsets::Offsets;
use super::super::{GroupId, GroupMetadata, GroupRecord};
use super::{Phase, Shard};
use crate::ids::TopicPartition;

impl Shard {
    pub(super) fn replay(&mut self, records: Vec<GroupRecord>) {
        assert_eq!(self.phase, Phase::Loading, "records are replayed before the shard is loaded");
        for record in records {
            match record {
                GroupRecord::GroupMetadata { group_id, value } => self.replay_group(group_id, value),
                GroupRecord::Consumer { group_id, record } => {
                    self.stored_consumers.entry(group_id).or_default().apply(record);
                }
                offset => self.apply_offset(offset),
            }
        }
    }

    fn replay_group(&mut self, group_id: GroupId, value: Option<GroupMetadata>) {
        let offsets = self.groups.remove(&group_id).map_or_else(Offsets::default, |group| group.offsets);
        let group = match value {
            Some(metadata) => ClassicGroup::restore(group_id.clone(), metadata, offsets),
            None if offsets.is_empty() => return,
            None => {
                let mut group = ClassicGroup::new(group_id.clone(), self.now.wall_ms);
                group.offsets = offsets;
                group
            }
        };
        self.groups.insert(group_id, group);
    }

    /// Applies the record of an offset. Ignores those of groups.
    pub(super) fn apply_offset(&mut self, record: GroupRecord) {
        match record {
            GroupRecord::GroupMetadata { .. } | GroupRecord::Consumer { .. } => {}
            GroupRecord::OffsetCommit { key, value: Some(offset) } => {
                self.offsets_of(&key.group_id).put(key.topic, key.partition, offset);
            }
            GroupRecord::OffsetCommit { key, value: None } => {
                if let Some(group) = self.groups.get_mut(&key.group_id) {
                    group.offsets.remove(&key.topic, key.partition);
                }
            }
            GroupRecord::PendingOffset { producer_id, key, value: Some(offset) } => {
                self.producers.add_pending(producer_id, key.clone());
                let offsets = self.offsets_of(&key.group_id);
                let at = TopicPartition { topic: key.topic, partition: key.partition };
                offsets.pending.put(at, producer_id, offset);
            }
            GroupRecord::PendingOffset { producer_id, key, value: None } => {
                self.producers.remove_pending(producer_id, &key);
                if let Some(group) = self.groups.get_mut(&key.group_id) {
                    let at = TopicPartition { topic: key.topic, partition: key.partition };
                    group.offsets.pending.remove(&at, producer_id);
                }
            }
        }
    }

    /// Returns the group's offsets. Creates the group if it does not exist.
    fn offsets_of(&mut self, group_id: &GroupId) -> &mut Offsets {
        let new_group = || ClassicGroup::new(group_id.clone(), self.now.wall_ms);
        &mut self.groups.entry(group_id.clone()).or_insert_with(new_group).offsets
    }
}
