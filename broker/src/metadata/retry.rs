//! Retries of commands with an unknown outcome, after their controller has stopped or was replaced. Administrators'
//! clients send a request only once, so the broker proposes most of these commands again. A change that the first
//! attempt has made counts as success.

use std::time::Duration;

use super::cluster::Commands;
use super::command::{Command, Election, Outcome, Rejection, Response};
use super::handle::{Metadata, ProposeError};
use super::image::MetadataImage;

/// The time limit for retries: longer than an election, and shorter than the timeouts of clients.
const RETRY_TIME_MAX: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

impl Metadata {
    /// Proposes commands to the controller, and to the next one if the outcome is unknown. The flag is true if the
    /// commands were proposed again.
    pub(super) async fn propose_with_retries(
        &self,
        commands: &Commands,
    ) -> Result<(Vec<Outcome>, bool), ProposeError> {
        let may_retry = commands.0.iter().all(is_retryable);
        let (began, mut was_retried) = (self.clock().monotonic(), false);
        loop {
            let known = self.controller();
            match self.propose_to_controller(commands).await {
                Err(ProposeError::Unknown(why))
                    if may_retry && self.clock().monotonic().saturating_sub(began) < RETRY_TIME_MAX =>
                {
                    tracing::debug!(why, "retrying with the next controller");
                    was_retried = true;
                    let _ = tokio::time::timeout(RETRY_INTERVAL, self.until_other_controller(known)).await;
                }
                Err(error @ ProposeError::NotController { .. }) if was_retried => {
                    return Err(ProposeError::Unknown(format!("it has failed, and then {error}")));
                }
                done => return Ok((done?, was_retried)),
            }
        }
    }
}

/// Returns true if the command changes nothing when it is applied again, or if its second response shows that the
/// first attempt succeeded.
fn is_retryable(command: &Command) -> bool {
    match command {
        Command::CreateTopic { .. }
        | Command::DeleteTopic { .. }
        | Command::CreatePartitions { .. }
        | Command::ConfigChange { .. }
        // After a rejection, the proposer computes the change again from the newer values.
        | Command::ComparedConfigChange { .. }
        | Command::ElectLeader { election: Election::Preferred, .. }
        | Command::ReassignPartition { .. }
        | Command::FenceBrokers { .. }
        | Command::Tier(_)
        // The first attempt has changed the version. A new document that is deleted meanwhile returns, as after a retry
        // of the client.
        | Command::PutDocument { expected_version: Some(_), .. }
        | Command::PutComparedDocument { .. }
        // The block of the first attempt is never used.
        | Command::AllocateProducerIds { .. } => true,
        Command::RegisterBroker { .. }
        // The first leader that was elected may have acknowledged records and stopped. A second leader would lack
        // them.
        | Command::ElectLeader { election: Election::Unclean, .. }
        | Command::PartitionChange(_)
        | Command::PutDocument { expected_version: None, .. }
        | Command::DeleteDocument { .. }
        | Command::PutView { .. }
        | Command::DeleteView { .. }
        | Command::PutMember { .. }
        | Command::RemoveMember { .. }
        | Command::Restore { .. }
        | Command::FailReplicas { .. } => false,
    }
}

/// Returns the overall outcome of a command that was proposed again. The image includes the effect of both attempts.
/// Fails if a later change hides whether the first one had an effect.
pub(super) fn outcome_of_retry(
    command: &Command,
    response: Result<Response, Rejection>,
    image: &MetadataImage,
) -> Result<Result<Response, Rejection>, ProposeError> {
    let Err(rejection) = &response else { return Ok(response) };
    if let Command::PutDocument { kind, name, bytes, expected_version: Some(expected_version) }
    | Command::PutComparedDocument { kind, name, bytes, expected_version, .. } = command
    {
        match image.document(kind, name) {
            Some(stored) if stored.version <= *expected_version => {}
            Some(stored) if *stored.bytes == **bytes => {
                return Ok(Ok(Response::DocumentPut { version: stored.version }));
            }
            // It never had that version.
            None if !(1..=image.next_document_version).contains(expected_version) => {}
            _ => {
                return Err(ProposeError::Unknown(
                    "it has failed, and another change has followed".to_owned(),
                ));
            }
        }
    }
    let was_done = match (command, rejection) {
        (Command::CreateTopic { name, topic_id, .. }, Rejection::TopicExists(_)) => {
            image.topic(name.as_str()).is_some_and(|topic| topic.id == *topic_id)
        }
        (
            Command::CreatePartitions { expected_count, replicas, .. },
            Rejection::PartitionCount { found, .. },
        ) => *found == expected_count + replicas.len() as i32,
        (Command::DeleteTopic { .. }, Rejection::UnknownTopicId(_))
        | (Command::ElectLeader { .. }, Rejection::ElectionNotNeeded)
        | (Command::ReassignPartition { replicas: None, .. }, Rejection::NoReassignment) => true,
        _ => false,
    };
    Ok(if was_done { Ok(Response::Done) } else { response })
}

#[cfg(test)]
mod tests {
    use super::super::tests::{create, image, put, register, topic_id};
    use super::*;

    #[test]
    fn a_retry_succeeds_if_the_first_attempt_did() {
        let image = image(&[register(1), create("a", 1, &[&[1]])]);
        let check = |command: &Command, expected: bool| {
            let again = image.after(command).map(|_| Response::Done);
            assert!(again.is_err(), "{command:?}");
            assert_eq!(outcome_of_retry(command, again, &image).unwrap().is_ok(), expected, "{command:?}");
        };
        check(&create("a", 1, &[&[1]]), true);
        check(&create("a", 2, &[&[1]]), false);
        check(&Command::DeleteTopic { topic_id: topic_id(2) }, true);
        let more = |expected_count, count| {
            let replicas = vec![vec![crate::ids::BrokerId(1)]; count];
            Command::CreatePartitions { topic_id: topic_id(1), expected_count, replicas }
        };
        check(&more(0, 1), true);
        check(&more(2, 1), false);
    }

    /// Symptom: a pause or a deploy failed with 503 if the controller died meanwhile. Fix: the document is proposed again.
    #[test]
    fn a_document_is_stored_once_or_its_outcome_stays_unknown() {
        let own = put("a", b"own", Some(0));
        let outcome = |command: &Command, before: &[Command]| {
            let image = image(before);
            assert!(is_retryable(command));
            outcome_of_retry(command, image.after(command).map(|_| Response::Done), &image)
        };
        let stored = outcome(&own, std::slice::from_ref(&own));
        assert!(matches!(stored, Ok(Ok(Response::DocumentPut { version: 1 }))), "{stored:?}");
        let hidden = outcome(&own, &[own.clone(), put("a", b"other", None)]);
        assert!(matches!(hidden, Err(ProposeError::Unknown(_))), "{hidden:?}");
        let Command::PutDocument { kind, .. } = own.clone() else { unreachable!() };
        let delete = Command::DeleteDocument { kind, name: "a".to_owned(), expected_version: None };
        let deleted = outcome(&put("a", b"next", Some(1)), &[own.clone(), delete]);
        assert!(matches!(deleted, Err(ProposeError::Unknown(_))), "{deleted:?}");
        let refused = outcome(&put("a", b"own", Some(9)), &[own]);
        assert!(matches!(refused, Ok(Err(Rejection::DocumentVersion { .. }))), "{refused:?}");
        assert!(!is_retryable(&put("a", b"own", None)));
    }
}
