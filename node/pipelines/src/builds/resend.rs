//! Copies the events of a build to the usual topics, if the user has asked for them.
//!
//! Each transaction also notes the next offset of the partition that it copies. So an interrupted switch sends no event a
//! third time.

use std::collections::BTreeMap;

use millstream_runtime::stage::TopicPartition;

use super::driver::Driver;
use crate::error::TransferError;
use crate::stored::rebuilds::{Layout, RESENT, Rebuild};
use crate::transfer::read::numbered;
use crate::transfer::writer::Writer;

impl Driver {
    /// Notes that the records of a topic before `next` are not to be copied.
    pub(super) fn note_sent(&self, writer: &mut Writer<'_>, layout: &Layout, of: &TopicPartition, next: i64) {
        if layout.topics.contains_key(RESENT) {
            let (to, next) = (&numbered(layout.hidden(RESENT), 1)[0], next.to_string());
            writer.add_new(to, self.node.clock.wall_ms(), &key_of(of), Some(next.as_bytes()), None);
        }
    }

    pub(super) async fn resend_events(
        &self,
        writer: &mut Writer<'_>,
        build: &Rebuild,
    ) -> Result<(), TransferError> {
        let layout = &build.layout;
        if build.status.resent_events.is_empty() {
            return Ok(());
        }
        let notes = numbered(layout.hidden(RESENT), 1);
        let (mut unread, mut sent) = (0..self.reader.settled_ends(&notes).await?[0], BTreeMap::new());
        while !unread.is_empty() {
            self.reader.portion(&notes[0], &mut unread).await?.each_record(&mut |_, body| {
                let (key, value, _) = body.fields();
                let offset = value.and_then(|value| str::from_utf8(value).ok()?.parse::<i64>().ok());
                sent.extend(key.map(<[u8]>::to_vec).zip(offset));
                Ok(())
            })?;
        }
        for topic in &build.status.resent_events {
            let partitions = layout.topics[topic].partitions;
            let hidden = numbered(layout.hidden(topic), partitions);
            let ends = self.reader.settled_ends(&hidden).await?;
            for ((from, end), to) in hidden.iter().zip(ends).zip(numbered(topic, partitions)) {
                let mut unread = sent.get(&key_of(&to)).copied().unwrap_or(0)..end;
                while !unread.is_empty() {
                    self.reader.portion(from, &mut unread).await?.each_record(&mut |timestamp, body| {
                        writer.add(&to, timestamp, body);
                        Ok(())
                    })?;
                    self.note_sent(writer, layout, &to, unread.start);
                    writer.commit_if_full().await?;
                }
            }
        }
        Ok(())
    }
}

fn key_of(of: &TopicPartition) -> Vec<u8> {
    format!("{} {}", of.topic, of.partition).into_bytes()
}
