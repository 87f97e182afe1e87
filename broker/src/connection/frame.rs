//! Reads request frames from a socket: a 4-byte big-endian length, then the request.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use millstream_wire::ApiKey;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::Instant;

use crate::api::Mute;
use crate::memory::{RequestLease, RequestShare};
use crate::refusals::{Refusal, first_line};

/// Most bytes of one read from the socket. Small frames share such a buffer.
const READ_BYTES: usize = 64 * 1024;
/// A frame's buffer starts with at most this size, whatever length the frame declares. It then doubles as bytes arrive.
/// Until they arrive, it takes address space and no memory.
const FRAME_START_BYTES: usize = 1024 * 1024;
/// Memory that a frame leases from the budget before more of it has arrived. It is small, so that half a frame on each
/// of `max.connections` leaves memory for other frames.
const LEASE_START_BYTES: usize = 4 * 1024;
/// A frame leases at most this many times the bytes that have arrived.
const LEASE_GROWTH: usize = 4;
/// Room for the following frames, so that a burst of small frames takes few reads.
const READ_AHEAD_BYTES: usize = 16 * 1024;
const LENGTH_BYTES: usize = 4;
/// The length and the API key.
const KIND_BYTES: usize = LENGTH_BYTES + 2;
/// Largest request without records. Decoded, a request may take a multiple of its size.
const REQUEST_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Largest request that counts as small.
const SMALL_BYTES_MAX: usize = 64 * 1024;
/// Lowest rate of a frame, after a grace of `stall_max`. A slower frame would hold memory for too long.
const FRAME_BYTES_PER_SECOND_MIN: u64 = 128 * 1024;

#[derive(Debug, thiserror::Error)]
pub(crate) enum FrameError {
    #[error("the client speaks another protocol: {received}")]
    Foreign { refusal: Refusal, received: String },
    #[error("frame declares {0} bytes, which no request has")]
    Length(i32),
    #[error("frame declares {declared} bytes, more than socket.request.max.bytes = {limit}")]
    TooLarge { declared: usize, limit: usize },
    #[error(
        "frame declares {declared} bytes, more than the {REQUEST_BYTES_MAX} of a request without records"
    )]
    TooLargeRequest { declared: usize },
    #[error("frame stalled: no byte came for {0:?}")]
    Stalled(Duration),
    #[error("frame arrives too slowly: {received} of {declared} bytes in {waited:?}")]
    TooSlow { received: usize, declared: usize, waited: Duration },
    #[error("idle for longer than connections.max.idle.ms")]
    Idle,
    #[error("connection ended in the middle of a frame")]
    Truncated,
    #[error(transparent)]
    Io(#[from] io::Error),
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct FrameLimits {
    pub(crate) frame_bytes_max: usize,
    /// Longest time between two frames.
    pub(crate) idle_max: Duration,
    /// Longest time between two reads inside a frame.
    pub(crate) stall_max: Duration,
}

pub(crate) struct FrameReader<R> {
    reader: R,
    buffer: BytesMut,
    limits: FrameLimits,
    share: RequestShare,
    /// Nothing has been read yet.
    is_first: bool,
    mute: Option<Arc<Mute>>,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    pub(crate) fn new(reader: R, limits: FrameLimits, share: RequestShare) -> Self {
        Self { reader, buffer: BytesMut::new(), limits, share, is_first: true, mute: None }
    }

    /// Changes the size of the largest request.
    pub(super) fn set_frame_bytes_max(&mut self, frame_bytes_max: usize) {
        self.limits.frame_bytes_max = frame_bytes_max;
    }

    /// Lets requests wait while the connection is muted.
    pub(super) fn set_mute(&mut self, mute: Arc<Mute>) {
        self.mute = Some(mute);
    }

    /// Returns the next request, without its length. The bytes hold their lease. Returns `None` if the peer closed the
    /// connection between two frames. Dropping the future between two frames loses nothing.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, FrameError> {
        while self.buffer.len() < LENGTH_BYTES {
            if !self.fill_head().await? {
                return match self.buffer.is_empty() {
                    true => Ok(None),
                    false => Err(FrameError::Truncated),
                };
            }
        }
        if let Some(mute) = self.mute.as_ref().filter(|mute| mute.is_used()) {
            let muted = tokio::time::timeout(self.limits.idle_max, mute.over());
            muted.await.map_err(|_| FrameError::Idle)?;
        }
        let head = [self.buffer[0], self.buffer[1], self.buffer[2], self.buffer[3]];
        if std::mem::take(&mut self.is_first)
            && let Some(refusal) = Refusal::of_first_bytes(head)
        {
            return Err(FrameError::Foreign { refusal, received: first_line(&self.buffer) });
        }
        let declared = i32::from_be_bytes(head);
        let length = match usize::try_from(declared) {
            Ok(length) if length > 0 => length,
            _ => return Err(FrameError::Length(declared)),
        };
        if length > self.limits.frame_bytes_max {
            return Err(FrameError::TooLarge { declared: length, limit: self.limits.frame_bytes_max });
        }
        let total = LENGTH_BYTES + length;
        while self.buffer.len() < total.min(KIND_BYTES) {
            if !self.fill_head().await? {
                return Err(FrameError::Truncated);
            }
        }
        let is_produce = self.buffer[LENGTH_BYTES..].starts_with(&(ApiKey::Produce as i16).to_be_bytes());
        if length > REQUEST_BYTES_MAX && !is_produce {
            return Err(FrameError::TooLargeRequest { declared: length });
        }
        let mut lease = match total <= SMALL_BYTES_MAX && !is_produce {
            true => self.share.lease_small(),
            false => self.share.lease(),
        };
        lease.grow_to(total.min(self.buffer.len().max(LEASE_START_BYTES))).await;
        self.fill_to(total, &mut lease).await?;
        let mut frame = self.buffer.split_to(total).freeze();
        if self.buffer.is_empty() {
            // An idle connection keeps no buffer.
            self.buffer = BytesMut::new();
        }
        Ok(Some(lease.attach_to(frame.split_off(LENGTH_BYTES))))
    }

    /// Reads until the buffer has `total` bytes. Fails if they arrive too slowly.
    async fn fill_to(&mut self, total: usize, lease: &mut RequestLease) -> Result<(), FrameError> {
        let transfer = Duration::from_secs(total as u64 / FRAME_BYTES_PER_SECOND_MIN);
        // Time spent on the peer alone, without the waits for the budget.
        let mut waited = Duration::ZERO;
        while self.buffer.len() < total {
            waited += self.fill_body(total, lease).await?;
            if waited > self.limits.stall_max + transfer {
                return Err(FrameError::TooSlow { received: self.buffer.len(), declared: total, waited });
            }
        }
        Ok(())
    }

    async fn fill_head(&mut self) -> Result<bool, FrameError> {
        let wait = if self.buffer.is_empty() { self.limits.idle_max } else { self.limits.stall_max };
        self.buffer.reserve(if self.buffer.is_empty() { LENGTH_BYTES * 128 } else { READ_BYTES });
        match tokio::time::timeout(wait, self.reader.read_buf(&mut self.buffer)).await {
            Ok(read) => Ok(read? > 0),
            Err(_) if self.buffer.is_empty() => Err(FrameError::Idle),
            Err(_) => Err(FrameError::Stalled(wait)),
        }
    }

    /// Reads once. Returns how long the read took.
    async fn fill_body(&mut self, total: usize, lease: &mut RequestLease) -> Result<Duration, FrameError> {
        if self.buffer.capacity() == self.buffer.len() {
            let step = self.buffer.len().max(FRAME_START_BYTES);
            self.buffer.reserve((total - self.buffer.len()).min(step).max(READ_AHEAD_BYTES));
        } else if self.buffer.capacity() < total.min(FRAME_START_BYTES) {
            self.buffer.reserve(total.min(FRAME_START_BYTES) - self.buffer.len());
        }
        let leased = total.min((self.buffer.len() * LEASE_GROWTH).max(LEASE_START_BYTES));
        lease.grow_to(leased).await;
        // The last read may include bytes of the following frames.
        let room = if leased == total { usize::MAX } else { leased - self.buffer.len() };
        let mut leased_buffer = (&mut self.buffer).limit(room);
        let wait = self.limits.stall_max;
        let started = Instant::now();
        match tokio::time::timeout(wait, self.reader.read_buf(&mut leased_buffer)).await {
            Ok(read) => match read? {
                0 => Err(FrameError::Truncated),
                _ => Ok(started.elapsed()),
            },
            Err(_) => Err(FrameError::Stalled(wait)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::RequestBudget;
    use tokio::io::AsyncWriteExt;

    const LIMITS: FrameLimits = FrameLimits {
        frame_bytes_max: 8 * 1024 * 1024,
        idle_max: Duration::from_secs(60),
        stall_max: Duration::from_secs(10),
    };

    async fn read_all(bytes: &[u8]) -> (Vec<Bytes>, Option<FrameError>) {
        let (mut near, far) = tokio::io::duplex(1000);
        let bytes = bytes.to_vec();
        let write = async move {
            // The reader closes the connection after an invalid frame. The rest can't be written then.
            let _ = near.write_all(&bytes).await;
        };
        let read = async {
            let mut reader = FrameReader::new(far, LIMITS, RequestBudget::new(1024 * 1024).share());
            let mut frames = Vec::new();
            loop {
                match reader.next().await {
                    // A copy, because the frame itself holds its lease.
                    Ok(Some(frame)) => frames.push(Bytes::copy_from_slice(&frame)),
                    Ok(None) => return (frames, None),
                    Err(error) => return (frames, Some(error)),
                }
            }
        };
        tokio::join!(write, read).1
    }

    fn framed(bodies: &[&[u8]]) -> Vec<u8> {
        bodies.iter().flat_map(|b| [&(b.len() as i32).to_be_bytes()[..], b].concat()).collect()
    }

    #[tokio::test]
    async fn frames_of_every_size_come_out_whole_and_in_order() {
        let bodies: Vec<Vec<u8>> =
            [1, 3, 500, 511, 513, 70_000, 2, 3_000_000, 1].iter().map(|&n| vec![n as u8; n]).collect();
        let (frames, error) = read_all(&framed(&bodies.iter().map(|b| &b[..]).collect::<Vec<_>>())).await;
        assert!(error.is_none());
        assert_eq!(frames, bodies);
    }

    #[tokio::test]
    async fn an_invalid_length_ends_the_connection() {
        for (length, text) in [
            (0, "frame declares 0 bytes, which no request has"),
            (-1, "frame declares -1 bytes, which no request has"),
            (i32::MIN, "frame declares -2147483648 bytes, which no request has"),
            (i32::MAX, "frame declares 2147483647 bytes, more than socket.request.max.bytes = 8388608"),
        ] {
            let (frames, error) = read_all(&length.to_be_bytes()).await;
            assert!(frames.is_empty());
            assert_eq!(error.map(|e| e.to_string()).as_deref(), Some(text));
        }
    }

    #[tokio::test]
    async fn a_client_of_another_protocol_is_recognized_by_its_first_bytes() {
        for (sent, wanted) in [
            (&b"GET /metrics HTTP/1.1\r\n\r\n"[..], Refusal::HttpClient),
            (&b"\x16\x03\x01\x02\x00\x01"[..], Refusal::TlsClient),
        ] {
            let (frames, error) = read_all(sent).await;
            assert!(frames.is_empty());
            assert!(matches!(error, Some(FrameError::Foreign { refusal, .. }) if refusal == wanted));
            let (frames, error) = read_all(&[&framed(&[b"abc"])[..], sent].concat()).await;
            assert_eq!(frames.len(), 1);
            assert!(matches!(error, Some(FrameError::TooLarge { .. })), "after a request it is a length");
        }
    }

    #[tokio::test]
    async fn a_connection_that_ends_inside_a_frame_is_an_error() {
        let whole = framed(&[b"abc", b"defg"]);
        for cut in 0..whole.len() {
            let (frames, error) = read_all(&whole[..cut]).await;
            assert_eq!(frames.len(), usize::from(cut >= 7));
            assert_eq!(error.is_none(), cut == 0 || cut == 7, "cut at {cut}");
        }
    }

    /// Regression: half a frame held as much of the budget as its buffer was large, 1 MiB. A few dozen connections made
    /// all others wait until they timed out.
    #[tokio::test(start_paused = true)]
    async fn half_frames_leave_the_budget_to_others() {
        const BUDGET_BYTES: usize = 1024 * 1024;
        let budget = RequestBudget::new(BUDGET_BYTES);
        let halves: Vec<_> = (0..BUDGET_BYTES / LEASE_START_BYTES - 1)
            .map(|_| {
                let budget = budget.clone();
                async move {
                    let (mut near, far) = tokio::io::duplex(1000);
                    near.write_all(b"\0\x7f\xff\xff half").await.unwrap();
                    FrameReader::new(far, LIMITS, budget.share()).next().await.err().map(|e| e.to_string())
                }
            })
            .collect();
        let whole = async {
            let (mut near, far) = tokio::io::duplex(100_000);
            // After the other frames have begun, and long before they time out.
            tokio::time::sleep(LIMITS.stall_max / 2).await;
            near.write_all(&framed(&[&[1; 50_000]])).await.unwrap();
            let mut reader = FrameReader::new(far, LIMITS, budget.share());
            tokio::time::timeout(LIMITS.stall_max / 10, reader.next()).await.map(|frame| frame.is_ok())
        };
        let (stalled, whole) = tokio::join!(futures_util::future::join_all(halves), whole);
        assert_eq!(whole, Ok(true));
        assert!(stalled.iter().flatten().all(|error| error.contains("stalled")), "{stalled:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_frame_and_an_idle_connection_are_closed() {
        for (sent, wanted) in
            [(&b""[..], "idle"), (&b"\0\0"[..], "stalled"), (&b"\0\0\0\x09abc"[..], "stalled")]
        {
            let (mut near, far) = tokio::io::duplex(1000);
            near.write_all(sent).await.unwrap();
            let mut reader = FrameReader::new(far, LIMITS, RequestBudget::new(1024 * 1024).share());
            let error = reader.next().await.err().map(|e| e.to_string()).unwrap_or_default();
            assert!(error.contains(wanted), "{error}");
        }
    }

    /// Regression: a peer that sent a byte now and then kept half a frame, and its lease, for ever.
    #[tokio::test(start_paused = true)]
    async fn a_frame_that_arrives_too_slowly_is_given_up() {
        let (mut near, far) = tokio::io::duplex(1000);
        let trickle = async {
            near.write_all(&1_000_000_i32.to_be_bytes()).await.unwrap();
            while near.write_all(b"a").await.is_ok() {
                tokio::time::sleep(LIMITS.stall_max / 2).await;
            }
        };
        let read = async {
            let mut reader = FrameReader::new(far, LIMITS, RequestBudget::new(1024 * 1024).share());
            let started = Instant::now();
            let error = reader.next().await.unwrap_err();
            assert!(matches!(error, FrameError::TooSlow { declared: 1_000_004, .. }), "{error}");
            assert!(started.elapsed() < LIMITS.stall_max * 3);
        };
        tokio::join!(trickle, read);
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_while_the_connection_is_muted() {
        let sent = framed(&[b"abc"]);
        let read = async |time| {
            let mute = Arc::new(Mute::default());
            mute.at_least(time);
            let mut reader = FrameReader::new(sent.as_slice(), LIMITS, RequestBudget::new(1024).share());
            reader.set_mute(mute);
            let begun = Instant::now();
            let read = reader.next().await.map(|frame| frame.map(|frame| frame.to_vec()));
            (read.map_err(|error| error.to_string()), begun.elapsed().as_secs())
        };
        assert_eq!(read(Duration::from_secs(5)).await, (Ok(Some(b"abc".to_vec())), 5));
        let (muted, waited) = read(LIMITS.idle_max * 2).await;
        assert_eq!(waited, LIMITS.idle_max.as_secs(), "then it counts as idle, and its place is free");
        assert!(muted.is_err());
    }

    #[tokio::test]
    async fn only_a_produce_may_be_large() {
        let frame = |api: i16, bytes: i32| [&bytes.to_be_bytes()[..], &api.to_be_bytes()].concat();
        let limits = FrameLimits { frame_bytes_max: 1 << 30, ..LIMITS };
        for (api, bytes, refused) in [(3, 16 << 20, false), (3, (16 << 20) + 1, true), (0, 100 << 20, false)]
        {
            let sent = frame(api, bytes);
            let mut reader = FrameReader::new(sent.as_slice(), limits, RequestBudget::new(1024).share());
            let error = reader.next().await.unwrap_err();
            assert_eq!(
                matches!(error, FrameError::TooLargeRequest { .. }),
                refused,
                "{api} {bytes}: {error}"
            );
        }
    }
}
