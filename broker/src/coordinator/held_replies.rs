//! Replies that wait for the disk, because the core has continued before its appends were committed.
//!
//! The core's state is ahead of the log then, and any reply may reveal that state. So a reply waits for the last append
//! before it. A reply that is dropped reaches its client as "not the coordinator", and the client retries.

use std::collections::VecDeque;
use std::future::pending;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::AppendError;
use crate::write_order::Confirm;

/// Longest time that a client waits for the disk, as with the cores' own appends.
const HOLD_TIME_MAX: Duration = Duration::from_secs(5);

/// The sender of a request.
pub(super) struct Caller<Reply> {
    pub(super) answer: oneshot::Sender<Reply>,
    pub(super) confirm: Confirm,
}

impl<Reply> Caller<Reply> {
    pub(super) fn send(self, reply: Reply) {
        // The client may have disconnected. The core's timers then remove its member.
        let _gone = self.answer.send(reply);
    }
}

/// The appends that may not be committed yet, in order. All but the last one have replies.
pub(super) struct HeldReplies<Reply>(VecDeque<QueuedAppend<Reply>>);

struct QueuedAppend<Reply> {
    committed: BoxFuture<'static, Result<(), AppendError>>,
    replies: Vec<(Caller<Reply>, Reply)>,
    /// The end of the wait for the first reply.
    deadline: Instant,
}

impl<Reply> Default for HeldReplies<Reply> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<Reply> HeldReplies<Reply> {
    /// Lets all later replies wait for this append. When it is committed, so are the earlier ones.
    pub(super) fn add_append(&mut self, committed: BoxFuture<'static, Result<(), AppendError>>) {
        if self.0.back().is_some_and(|last| last.replies.is_empty()) {
            self.0.pop_back();
        }
        self.0.push_back(QueuedAppend { committed, replies: Vec::new(), deadline: Instant::now() });
    }

    /// Sends the reply when all appends so far are committed.
    pub(super) fn send(&mut self, caller: Caller<Reply>, reply: Reply) {
        let Some(last) = self.0.back_mut() else { return caller.send(reply) };
        if last.replies.is_empty() {
            last.deadline = Instant::now() + HOLD_TIME_MAX;
        }
        last.replies.push((caller, reply));
    }

    /// Sends the replies of each append when it is committed. Returns only if an append has failed. Dropping the future
    /// loses nothing.
    pub(super) async fn until_failed(&mut self) -> AppendError {
        while let Some(first) = self.0.front_mut().filter(|first| !first.replies.is_empty()) {
            match timeout_at(first.deadline, &mut first.committed).await {
                Ok(Ok(())) => {
                    let replies = self.0.pop_front().into_iter().flat_map(|first| first.replies);
                    replies.for_each(|(caller, reply)| caller.send(reply));
                }
                Ok(Err(error)) => return error,
                Err(_) => self.refuse_clients(),
            }
        }
        pending().await
    }

    /// Drops the replies to clients, because the disk takes too long. The broker's own callers don't retry, so they stay.
    fn refuse_clients(&mut self) {
        tracing::warn!("an append of a coordinator is slow");
        for mut append in std::mem::take(&mut self.0) {
            append.replies.retain(|(caller, _)| caller.confirm == Confirm::Queued);
            self.add_append(append.committed);
            append.replies.into_iter().for_each(|(caller, reply)| self.send(caller, reply));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::sync::oneshot::error::TryRecvError::{Closed, Empty};

    use super::*;

    fn append(held: &mut HeldReplies<u8>) -> oneshot::Sender<Result<(), AppendError>> {
        let (result, committed) = oneshot::channel();
        held.add_append(committed.map(Result::unwrap).boxed());
        result
    }

    fn reply(held: &mut HeldReplies<u8>, confirm: Confirm, reply: u8) -> oneshot::Receiver<u8> {
        let (answer, received) = oneshot::channel();
        held.send(Caller { answer, confirm }, reply);
        received
    }

    #[tokio::test(start_paused = true)]
    async fn a_reply_waits_for_the_last_append_before_it() {
        let mut held = HeldReplies::default();
        assert_eq!(reply(&mut held, Confirm::Committed, 0).try_recv(), Ok(0));
        let (_replaced, first) = (append(&mut held), append(&mut held));
        let mut one = reply(&mut held, Confirm::Committed, 1);
        let second = append(&mut held);
        let mut two = reply(&mut held, Confirm::Committed, 2);
        assert_eq!((held.until_failed().now_or_never(), one.try_recv()), (None, Err(Empty)));
        first.send(Ok(())).unwrap();
        assert_eq!(held.until_failed().now_or_never(), None);
        assert_eq!((one.try_recv(), two.try_recv()), (Ok(1), Err(Empty)));
        second.send(Err(AppendError::StorageFailed)).unwrap();
        assert_eq!(held.until_failed().await, AppendError::StorageFailed);
        assert_eq!(two.try_recv(), Err(Empty));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_append_refuses_clients_and_still_holds_later_replies() {
        let mut held = HeldReplies::default();
        let slow = append(&mut held);
        let mut client = reply(&mut held, Confirm::Committed, 1);
        let mut own = reply(&mut held, Confirm::Queued, 2);
        assert!(tokio::time::timeout(HOLD_TIME_MAX * 3 / 2, held.until_failed()).await.is_err());
        let mut later = reply(&mut held, Confirm::Committed, 3);
        assert_eq!(
            [client.try_recv(), own.try_recv(), later.try_recv()],
            [Err(Closed), Err(Empty), Err(Empty)]
        );
        slow.send(Ok(())).unwrap();
        assert_eq!(held.until_failed().now_or_never(), None);
        assert_eq!([own.try_recv(), later.try_recv()], [Ok(2), Ok(3)]);
    }
}
