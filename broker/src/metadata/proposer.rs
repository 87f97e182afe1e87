//! The task that combines many commands into few log entries.
//!
//! Raft waits for one disk sync per entry. Commands that arrive during a sync form the next entry, without an
//! additional delay.
//!
//! Owner: `Metadata`, which spawns the task on its tracker. The task ends when its token is cancelled or all handles
//! are dropped.

use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use openraft::ServerState;
use openraft::error::{ClientWriteError, RaftError};

use super::ProposeError;
use super::command::{Command, CommandBatch, DOCUMENT_BYTES_MAX, Outcome};
use super::raft::Raft;
use crate::ids::BrokerId;

/// The most commands in the queue. When it is full, proposers wait.
pub(super) const QUEUE_COMMANDS_MAX: usize = 1024;
/// The most commands in one entry.
const BATCH_COMMANDS_MAX: usize = 512;
/// The size limit of one entry's encoded commands. A single larger command is an entry of its own.
const BATCH_BYTES_MAX: usize = 256 * 1024;
/// The size limit of an encoded command. The largest document fits.
pub(super) const COMMAND_BYTES_MAX: usize = DOCUMENT_BYTES_MAX + 64 * 1024;

type OutcomeSender = oneshot::Sender<Result<Outcome, ProposeError>>;

#[derive(Debug)]
pub(super) struct Proposal {
    pub(super) command: Command,
    pub(super) bytes: usize,
    pub(super) answer: OutcomeSender,
}

pub(super) async fn run(raft: Raft, mut queue: mpsc::Receiver<Proposal>, stop: CancellationToken) {
    let mut held = None;
    loop {
        let first = match held.take() {
            Some(proposal) => proposal,
            None => tokio::select! {
                biased;
                () = stop.cancelled() => return,
                next = queue.recv() => match next {
                    Some(proposal) => proposal,
                    None => return,
                },
            },
        };
        let mut bytes = first.bytes;
        let mut commands = vec![first.command];
        let mut answers = vec![first.answer];
        while commands.len() < BATCH_COMMANDS_MAX
            && let Ok(next) = queue.try_recv()
        {
            bytes += next.bytes;
            if bytes > BATCH_BYTES_MAX {
                held = Some(next);
                break;
            }
            commands.push(next.command);
            answers.push(next.answer);
        }
        // A shutdown does not wait for a majority that may never answer. The proposers learn that the outcome is
        // unknown.
        if stop.run_until_cancelled(write(&raft, commands, answers)).await.is_none() {
            return;
        }
    }
}

async fn write(raft: &Raft, commands: Vec<Command>, answers: Vec<OutcomeSender>) {
    let written = tokio::select! {
        biased;
        written = raft.client_write(CommandBatch(commands)) => written,
        () = leadership_lost(raft) => {
            let why = "another broker became the controller meanwhile";
            // The new leader may or may not have the entry.
            for answer in answers {
                let _ = answer.send(Err(ProposeError::Unknown(why.to_owned())));
            }
            return;
        }
    };
    // Sending fails if a proposer has stopped waiting. That is no error.
    match written {
        Ok(written) => {
            assert_eq!(written.data.0.len(), answers.len(), "each command has its response");
            for (answer, response) in answers.into_iter().zip(written.data.0) {
                let _ = answer.send(Ok((written.log_id.index, response)));
            }
        }
        Err(error) => {
            let error = match error {
                RaftError::APIError(ClientWriteError::ForwardToLeader(to)) => {
                    let leader = to.leader_id.and_then(|id| i32::try_from(id).ok()).map(BrokerId);
                    ProposeError::NotController { leader }
                }
                other => ProposeError::Stopped(other.to_string()),
            };
            for answer in answers {
                let _ = answer.send(Err(error.clone()));
            }
        }
    }
}

/// Waits until this node loses the leadership. Never returns on a node that does not lead, because `client_write`
/// reports that itself. A former leader that can't reach the other voters would otherwise wait in `client_write`
/// until it reaches them.
async fn leadership_lost(raft: &Raft) {
    let mut metrics = raft.metrics();
    if metrics.borrow().state != ServerState::Leader {
        return std::future::pending().await;
    }
    // `client_write` reports that Raft has stopped.
    if metrics.wait_for(|now| now.state != ServerState::Leader).await.is_err() {
        std::future::pending().await
    }
}
