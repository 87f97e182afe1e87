//! Creates, replaces and deletes views in the metadata. Pipelines do this; clients can only read views.
//!
//! A topic that has views can't be deleted. If its views were deleted with it, their definitions would remain. A later
//! topic with the name of the source would then be readable under the name of a view that was believed deleted.

use std::sync::Arc;

use super::taken_names::TakenNames;
use super::topics::{TopicError, stored_topic};
use crate::broker::Broker;
use crate::ids::{TopicId, TopicName};
use crate::metadata::{Command, MetadataImage, ViewImage, is_internal_topic};

impl Broker {
    /// Makes `name` a view of the topic `source`, and replaces a view of another source. Returns true if anything
    /// changed. A view of another source is another topic, so the offsets that were committed for the old one are
    /// deleted.
    pub(crate) async fn put_view(&self, name: &str, source: &str) -> Result<bool, TopicError> {
        let image = self.metadata.image();
        let (before, command) = self.view_command(&image, name, source)?;
        let Some(command) = command else { return Ok(false) };
        self.metadata.propose(command).await?;
        if let Some(before) = before {
            self.groups.topics_deleted(vec![(before.name.clone(), before.id)]).await;
        }
        Ok(true)
    }

    /// Checks whether `put_view` would succeed, without changing anything.
    pub(crate) fn check_view(&self, name: &str, source: &str) -> Result<(), TopicError> {
        let image = self.metadata.image();
        let (_, command) = self.view_command(&image, name, source)?;
        command.map_or(Ok(()), |command| Ok(image.after(&command).map(drop)?))
    }

    pub(crate) async fn delete_view(&self, name: &str) -> Result<(), TopicError> {
        let image = self.metadata.image();
        let view = image.view(name).ok_or_else(|| TopicError::UnknownView(name.to_owned()))?;
        if image.is_partly_restored() {
            let reason = "its pipeline may not be restored yet".to_owned();
            return Err(TopicError::InUse { topic: view.name.clone(), reason });
        }
        self.metadata.propose(Command::DeleteView { topic_id: view.id }).await?;
        self.groups.topics_deleted(vec![(view.name.clone(), view.id)]).await;
        Ok(())
    }

    /// Returns the view that is replaced, and the command that creates the new one. There is no command if `name` is a
    /// view of `source` already.
    fn view_command(
        &self,
        image: &MetadataImage,
        name: &str,
        source: &str,
    ) -> Result<(Option<Arc<ViewImage>>, Option<Command>), TopicError> {
        let name = TopicName::new(name)?;
        let source = stored_topic(image, source)?;
        for name in [&name, &source.name] {
            if is_internal_topic(name.as_str()) {
                return Err(TopicError::Internal(name.clone()));
            }
        }
        let before = image.view(name.as_str()).cloned();
        match &before {
            Some(before) if before.source_id == source.id => return Ok((None, None)),
            Some(_) => {}
            None => TakenNames::of(image).check_free(image, &name)?,
        }
        let topic_id = TopicId(self.clock.random_uuid());
        Ok((before, Some(Command::PutView { name, topic_id, source_id: source.id })))
    }
}
