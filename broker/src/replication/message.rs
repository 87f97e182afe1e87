//! The messages between leader and follower, and their frames on the connection.
//!
//! ```text
//! length of the rest (4 bytes) | length of the head (4 bytes) | head (encoded by the codec) | records, end to end
//! ```

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio::time::timeout;

use crate::codec::{self, DecodeError, EncodeError, Encoded, PeerApiKey, kinds};
use crate::gathered_writes::{Gathered, StallLimits, WRITE_STALL_MAX};
use crate::ids::{LeaderEpoch, Offset, TopicIdPartition};
use crate::partition::{FollowError, FollowerPosition, OnDisk, Slot};
use crate::peer::{Accepted, Call};

/// Limit for the records of one shipment, unless a single batch is larger.
pub(super) const SHIPMENT_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Limit for a frame: the largest batch that a topic may allow, and the other parts of a shipment.
const FRAME_BYTES_MAX: usize = SHIPMENT_BYTES_MAX + 256 * 1024 * 1024;
/// Initial size of the receive buffer, which grows as bytes arrive.
const FRAME_BYTES_FIRST: usize = 256 * 1024;

/// After this time without any byte, the connection counts as dead. A long message may take longer, as long as some
/// of its bytes arrive.
const PEER_SILENCE_MAX: Duration = Duration::from_secs(10);

/// Turns a peer connection into a follower's replication connection.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Replicate;

impl Call for Replicate {
    const API_KEY: i16 = PeerApiKey::Replicate as i16;
    type Response = Accepted;
}

/// A follower's request for a partition's records from a position on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Subscribe {
    pub(super) slot: Slot,
    pub(super) partition: TopicIdPartition,
    pub(super) epoch: LeaderEpoch,
    pub(super) offset: Offset,
    pub(super) last_epoch: Option<LeaderEpoch>,
}

impl Subscribe {
    pub(super) fn position(&self) -> FollowerPosition {
        let Self { epoch, offset, last_epoch, .. } = *self;
        FollowerPosition { epoch, offset, last_epoch }
    }
}

/// A message from a follower to its leader.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FollowerMessage {
    pub(super) subscribe: Vec<Subscribe>,
    pub(super) unsubscribe: Vec<Slot>,
    pub(super) flushed: Vec<Flushed>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Flushed {
    pub(super) slot: Slot,
    pub(super) on_disk: OnDisk,
}

/// A message from a leader to a follower: answers and new records, in order.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Shipment {
    pub(super) parts: Vec<(Slot, Part)>,
}

kinds! {
    Replicate => Replicate,
    FollowerMessage => FollowerMessage,
    Shipment => Shipment,
}

impl Shipment {
    /// Splits `records`, which followed the shipment, among its parts.
    pub(super) fn split(
        self,
        mut records: Bytes,
    ) -> impl Iterator<Item = Result<(Slot, Part, Bytes), FrameError>> {
        self.parts.into_iter().map(move |(slot, part)| match part {
            Part::Records { bytes, .. } | Part::Producers { bytes } if bytes as usize > records.len() => {
                Err(FrameError::Length(bytes as usize))
            }
            Part::Records { bytes, .. } | Part::Producers { bytes } => {
                Ok((slot, part, records.split_to(bytes as usize)))
            }
            Part::Accepted | Part::Refused(_) => Ok((slot, part, Bytes::new())),
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Part {
    /// The subscription is accepted: the follower's log is a prefix of the leader's.
    Accepted,
    /// Whole batches of `bytes` bytes, possibly none.
    Records { bytes: u32, log_start: Offset, high_watermark: Offset },
    /// The subscription has ended.
    Refused(FollowError),
    /// The producers of tiered records, in `bytes` bytes, for a follower whose log is empty. Needs cluster level 4.
    Producers { bytes: u32 },
}

#[derive(Debug, thiserror::Error)]
pub(super) enum FrameError {
    #[error("a frame declares an invalid length of {0} bytes")]
    Length(usize),
    #[error("the connection has ended")]
    Ended,
    #[error("the other broker sent nothing for {} s", PEER_SILENCE_MAX.as_secs())]
    Silent,
    #[error(transparent)]
    Encode(#[from] EncodeError),
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

pub(super) async fn write_message<T: Encoded>(
    stream: &mut (impl AsyncWrite + Unpin),
    head: &T,
    records: Vec<Bytes>,
) -> Result<(), FrameError> {
    let head = codec::encode(head)?;
    let length = 4 + head.len() + records.iter().map(Bytes::len).sum::<usize>();
    if length > FRAME_BYTES_MAX {
        return Err(FrameError::Length(length));
    }
    let prefix = [(length as u32).to_be_bytes(), (head.len() as u32).to_be_bytes()].concat();
    let mut gathered = Gathered::default();
    gathered.extend(vec![[prefix, head].concat().into()]);
    gathered.extend(records);
    let patience = StallLimits { idle_max: WRITE_STALL_MAX, budgets: [None; 2] };
    Ok(gathered.write_to(stream, &patience).await?)
}

/// Returns the head and the records after it. Memory grows with the bytes that arrive, not with the declared length.
pub(super) async fn read_message<T: Encoded>(
    stream: &mut (impl AsyncRead + Unpin),
) -> Result<(T, Bytes), FrameError> {
    let mut prefix = [0; 8];
    match unless_silent(stream.read_exact(&mut prefix)).await {
        Err(FrameError::Io(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
            return Err(FrameError::Ended);
        }
        read => read?,
    };
    let [l0, l1, l2, l3, h0, h1, h2, h3] = prefix;
    let declared = u32::from_be_bytes([l0, l1, l2, l3]) as usize;
    let head = u32::from_be_bytes([h0, h1, h2, h3]) as usize;
    let rest = declared.checked_sub(4).filter(|rest| *rest >= head && declared <= FRAME_BYTES_MAX);
    let rest = rest.ok_or(FrameError::Length(declared))?;
    let mut frame = BytesMut::with_capacity(rest.min(FRAME_BYTES_FIRST));
    let mut limited = stream.take(rest as u64);
    while frame.len() < rest {
        if frame.len() == frame.capacity() {
            frame.reserve(frame.len().min(rest - frame.len()));
        }
        if unless_silent(limited.read_buf(&mut frame)).await? == 0 {
            return Err(FrameError::Ended);
        }
    }
    let mut frame = frame.freeze();
    let head = frame.split_to(head);
    Ok((codec::decode(&head)?, frame))
}

async fn unless_silent<T>(read: impl Future<Output = io::Result<T>>) -> Result<T, FrameError> {
    Ok(timeout(PEER_SILENCE_MAX, read).await.map_err(|_| FrameError::Silent)??)
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    /// Regression: a large batch on a slow link was aborted halfway and sent again from its beginning, forever.
    #[tokio::test(start_paused = true)]
    async fn a_message_may_take_long_while_some_of_its_bytes_arrive() {
        let (mut near, mut far) = tokio::io::duplex(1000);
        let trickle = async {
            let mut message = Vec::new();
            let records = vec![Bytes::from_static(&[7; 50])];
            write_message(&mut message, &Shipment::default(), records).await.unwrap();
            for some in message.chunks(10) {
                tokio::time::sleep(PEER_SILENCE_MAX / 2).await;
                near.write_all(some).await.unwrap();
            }
        };
        let ((), read) = tokio::join!(trickle, read_message::<Shipment>(&mut far));
        assert_eq!(read.unwrap().1.len(), 50);
        assert!(matches!(read_message::<Shipment>(&mut far).await, Err(FrameError::Silent)));
    }

    #[tokio::test]
    async fn messages_round_trip_and_invalid_lengths_are_refused() {
        let (mut one, mut other) = tokio::io::duplex(64);
        let parts = vec![(1, Part::Accepted), (2, Part::Refused(FollowError::NotLeader))];
        let sent = Shipment { parts };
        let records = vec![Bytes::from_static(&[7; 1000]), Bytes::from_static(b"end")];
        let write = async { write_message(&mut one, &sent, records).await.unwrap() };
        let ((), read) = tokio::join!(write, read_message::<Shipment>(&mut other));
        let (read, records) = read.unwrap();
        assert_eq!((read, records.len(), &records[1000..]), (sent, 1003, &b"end"[..]));
        for prefix in [[0xff; 8], [0, 0, 0, 3, 0, 0, 0, 0], [0, 0, 0, 9, 0, 0, 0, 6]] {
            let refused = read_message::<Shipment>(&mut &prefix[..]).await;
            assert!(matches!(refused, Err(FrameError::Length(_))), "{refused:?}");
        }
        let cut = read_message::<Shipment>(&mut &[0, 0, 0, 9, 0, 0, 0, 5, 1][..]).await;
        assert!(matches!(cut, Err(FrameError::Ended)));
    }
}
