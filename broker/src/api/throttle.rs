//! Applies the quotas of clients to their requests. A client over a quota is answered at once, and learns how long it
//! has to wait. For that time, its connection is not read (KIP-219).

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use millstream_wire::fetch_request::FetchRequest;
use millstream_wire::{ApiKey, ErrorCode};
use tokio::time::{Instant, sleep_until};

use super::Refused;
use super::records::fetch;
use super::{Begun, Needs, Outcome, RequestContext};
use crate::broker::Broker;
use crate::quotas::{Client, QuotaKey};

/// APIs whose responses have no field for a throttle time.
const EXEMPT: [ApiKey; 4] =
    [ApiKey::WriteTxnMarkers, ApiKey::SaslHandshake, ApiKey::SaslAuthenticate, ApiKey::DescribeQuorum];
/// The longest throttle time that fits into a response, 24 days.
const THROTTLE_MAX: Duration = Duration::from_millis(i32::MAX as u64);

/// The time until which a connection is not read.
#[derive(Debug)]
pub(crate) struct Mute {
    since: Instant,
    /// Counted from `since`. Zero if the client was never over a quota.
    until_ms: AtomicU64,
}

impl Default for Mute {
    fn default() -> Self {
        Self { since: Instant::now(), until_ms: AtomicU64::new(0) }
    }
}

impl Mute {
    /// Mutes the connection for this time from now on.
    pub(crate) fn at_least(&self, time: Duration) {
        self.until_ms.fetch_max(millis(self.since.elapsed() + time), Ordering::AcqRel);
    }

    /// Mutes the connection for this time in addition to the time that remains.
    fn longer_by(&self, time: Duration) {
        self.at_least(Duration::ZERO);
        self.until_ms.fetch_add(millis(time), Ordering::AcqRel);
    }

    /// Returns true if the client was ever over a quota.
    pub(crate) fn is_used(&self) -> bool {
        self.until_ms.load(Ordering::Acquire) > 0
    }

    /// Waits until the connection may be read.
    pub(crate) async fn over(&self) {
        loop {
            let until = self.since + Duration::from_millis(self.until_ms.load(Ordering::Acquire));
            if Instant::now() >= until {
                return;
            }
            sleep_until(until).await;
        }
    }
}

/// The cost of a request for its client.
#[derive(Debug)]
pub(super) struct Cost {
    /// Time that threads have spent on the request before the present turn.
    spent_ns: AtomicU64,
    /// The begin of the present turn on the broker's monotonic clock.
    turn_ns: AtomicU64,
    throttle_ms: AtomicU64,
}

impl Cost {
    /// Returns `None` if no quota applies to the request. This is the usual case, so it must cost nothing.
    pub(super) fn of(context: &RequestContext) -> Option<Arc<Self>> {
        if !context.broker.quotas.has_limits() || EXEMPT.contains(&context.api) {
            return None;
        }
        let peer = &context.peer;
        // Clients of pipelines belong to the cluster. Others are unknown before they have authenticated.
        let is_known = peer.has_quotas && peer.session.principal().is_some();
        is_known.then(|| Arc::new(Self::new(context.received)))
    }

    fn new(begun: Duration) -> Self {
        let turn_ns = AtomicU64::new(nanos(begun));
        Self { spent_ns: AtomicU64::new(0), turn_ns, throttle_ms: AtomicU64::new(0) }
    }

    fn begin_turn(&self, now: Duration) {
        self.turn_ns.store(nanos(now), Ordering::Release);
    }

    fn end_turn(&self, now: Duration) {
        self.spent_ns.store(nanos(self.spent(now)), Ordering::Release);
    }

    /// Returns the time that threads have spent on the request. Must be called in one of its turns.
    fn spent(&self, now: Duration) -> Duration {
        let turn = nanos(now).saturating_sub(self.turn_ns.load(Ordering::Acquire));
        Duration::from_nanos(self.spent_ns.load(Ordering::Acquire).saturating_add(turn))
    }

    pub(super) fn is_throttled(&self) -> bool {
        self.throttle_ms.load(Ordering::Acquire) > 0
    }
}

impl Begun {
    /// Measures how long threads are busy with the request.
    pub(super) fn measured(self, cost: Arc<Cost>, broker: Arc<Broker>) -> Self {
        cost.end_turn(broker.clock.monotonic());
        let Self { mut outcome, deferred, starting } = self;
        let outcome = poll_fn(move |task| {
            cost.begin_turn(broker.clock.monotonic());
            let polled = outcome.as_mut().poll(task);
            cost.end_turn(broker.clock.monotonic());
            polled
        });
        Self { outcome: Box::pin(outcome), deferred, starting }
    }
}

impl RequestContext {
    /// Returns true if a quota may count for the request.
    pub(super) fn has_quota(&self) -> bool {
        self.cost.is_some()
    }

    fn quota_client(&self) -> Client<'_> {
        Client::new(&self.peer.principal, &self.client_id)
    }

    /// Throttles the client for this time. Returns false if there is nothing to wait for.
    fn throttle(&self, cost: &Cost, wait: Duration) -> bool {
        let throttle_ms = millis(wait.min(THROTTLE_MAX));
        if throttle_ms > 0 {
            cost.throttle_ms.fetch_max(throttle_ms, Ordering::AcqRel);
            self.peer.mute.at_least(Duration::from_millis(throttle_ms));
        }
        throttle_ms > 0
    }

    /// Counts the bytes of a Produce. They count when the Produce starts, so that no further request is read if they
    /// exceed the quota.
    pub(super) fn charge_produce(&self, bytes: usize) {
        let broker = &self.broker;
        let Some(cost) = &self.cost else { return };
        let (image, now) = (broker.metadata.image(), broker.clock.monotonic());
        let key = QuotaKey::ProducerByteRate;
        self.throttle(cost, broker.quotas.measure(&image, self.quota_client(), key, Some(bytes as f64), now));
    }

    /// Limits a Fetch to the bytes that the client may fetch at once. Returns false if the client has exceeded its
    /// quota before.
    fn admit_fetch(&self, request: &mut FetchRequest<'_>) -> bool {
        let broker = &self.broker;
        let Some(cost) = &self.cost else { return true };
        let (image, now) = (broker.metadata.image(), broker.clock.monotonic());
        if let Some(bytes_max) = broker.quotas.fetch_bytes_max(&image, self.quota_client()) {
            request.max_bytes = request.max_bytes.min(i32::try_from(bytes_max).unwrap_or(i32::MAX));
        }
        let wait = broker.quotas.measure(&image, self.quota_client(), QuotaKey::ConsumerByteRate, None, now);
        !self.throttle(cost, wait)
    }

    /// Charges the client's quota for partitions that it creates or deletes. If the quota is used up, the request is
    /// refused from the version `strict_since` on. In older versions, the client is only throttled (KIP-599).
    pub(super) fn take_partitions(&self, partitions: i32, strict_since: i16) -> Result<(), Refused> {
        let broker = &self.broker;
        let Some(cost) = &self.cost else { return Ok(()) };
        let (image, now) = (broker.metadata.image(), broker.clock.monotonic());
        let is_strict = self.version >= strict_since;
        let taken = broker.quotas.take_partitions(&image, self.quota_client(), partitions, is_strict, now);
        let (Ok(wait) | Err(wait)) = taken;
        self.throttle(cost, wait);
        match taken {
            Ok(_) => Ok(()),
            Err(_) => {
                let key = QuotaKey::ControllerMutationRate.as_str();
                let message = format!("the quota {key} is exceeded: try again in {} ms", wait.as_millis());
                Err((ErrorCode::THROTTLING_QUOTA_EXCEEDED, message))
            }
        }
    }

    /// Counts the time of the request, and the bytes that a Fetch returns. Returns the throttle time for the answer, if
    /// there is one.
    pub(super) fn charge_answer(&self, bytes: usize) -> Option<i32> {
        let broker = &self.broker;
        let cost = self.cost.as_ref()?;
        let (image, now) = (broker.metadata.image(), broker.clock.monotonic());
        let is_admitted = !cost.is_throttled();
        let percent = cost.spent(now).as_secs_f64() * 100.0;
        let record = |key, amount| broker.quotas.measure(&image, self.quota_client(), key, Some(amount), now);
        let wait = record(QuotaKey::RequestPercentage, percent);
        if millis(wait) > 0 {
            // Requests that were read before are still answered. The client gains nothing by that, because the throttle
            // times add up.
            self.peer.mute.longer_by(wait);
            self.throttle(cost, wait);
        }
        if self.api == ApiKey::Fetch && is_admitted {
            self.throttle(cost, record(QuotaKey::ConsumerByteRate, bytes as f64));
        }
        let throttle_ms = cost.throttle_ms.load(Ordering::Acquire);
        (throttle_ms > 0).then(|| i32::try_from(throttle_ms).unwrap_or(i32::MAX))
    }
}

/// Answers a Fetch. A client that has fetched too much before gets no records, as in Kafka.
pub(super) fn answer_fetch(context: RequestContext, body: Bytes) -> BoxFuture<'static, Outcome> {
    Box::pin(async move {
        const _: Needs = fetch::NEEDS;
        let mut request = context.decode::<FetchRequest<'_>>(&body)?;
        let response = match context.admit_fetch(&mut request) {
            true => fetch::handle(&context, request).await,
            false => fetch::throttled(&context, request),
        };
        context.answer(&response)
    })
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_connection_is_muted_for_the_longest_time() {
        let mute = Mute::default();
        assert!(!mute.is_used());
        let begun = Instant::now();
        mute.over().await;
        assert_eq!(begun.elapsed().as_secs(), 0);
        mute.at_least(3 * SECOND);
        mute.at_least(SECOND);
        assert!(mute.is_used());
        mute.over().await;
        assert_eq!(begun.elapsed().as_secs(), 3);
        mute.longer_by(SECOND);
        mute.longer_by(SECOND);
        mute.over().await;
        assert_eq!(begun.elapsed().as_secs(), 5, "these times add up");
    }

    #[test]
    fn a_request_costs_the_time_of_its_turns() {
        let cost = Cost::new(SECOND);
        cost.end_turn(3 * SECOND);
        cost.begin_turn(10 * SECOND);
        assert_eq!(cost.spent(11 * SECOND), 3 * SECOND);
        cost.end_turn(14 * SECOND);
        cost.begin_turn(20 * SECOND);
        assert_eq!(cost.spent(20 * SECOND), 6 * SECOND);
    }
}
