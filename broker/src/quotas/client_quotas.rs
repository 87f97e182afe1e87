//! The quotas of all clients, and what each client has used of them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::entity::{QUOTA, QuotaKey};
use super::limits::{Client, Limits};
use super::meters::Meters;
use super::rate::Rate;
use super::token_bucket::TokenBucket;
use super::windows::Windows;
use crate::config::BrokerConfig;
use crate::metadata::MetadataImage;
use crate::security::PerImage;

/// Measures the use of all clients, and decides how long each must wait.
pub(crate) struct ClientQuotas {
    /// False while there is no quota at all. Requests then skip everything else here.
    has_limits: AtomicBool,
    following: Mutex<()>,
    limits: PerImage<Limits>,
    windows: Windows,
    mutation_windows: Windows,
    rates: Mutex<Meters<Rate>>,
    mutations: Mutex<Meters<TokenBucket>>,
}

impl ClientQuotas {
    pub(crate) fn new(config: &BrokerConfig) -> Self {
        Self {
            has_limits: AtomicBool::new(false),
            following: Mutex::default(),
            limits: PerImage::new(QUOTA),
            windows: Windows::new(config.quota_window_num, config.quota_window_size_seconds),
            mutation_windows: Windows::new(
                config.controller_quota_window_num,
                config.controller_quota_window_size_seconds,
            ),
            rates: Mutex::new(Meters::new()),
            mutations: Mutex::new(Meters::new()),
        }
    }

    /// Updates `has_limits`. Must be called after each change of the metadata. The calls run one at a time, so the last
    /// one reads the newest image.
    pub(crate) fn follow(&self, newest: impl FnOnce() -> Arc<MetadataImage>) {
        let _one_at_a_time = self.following.lock();
        self.has_limits.store(!self.limits(&newest()).is_empty(), Ordering::Release);
    }

    pub(crate) fn has_limits(&self) -> bool {
        self.has_limits.load(Ordering::Acquire)
    }

    /// Records what a client has used, if anything, and returns how long it must wait. `amount` is in bytes, or in
    /// percent of a second.
    pub(crate) fn measure(
        &self,
        image: &Arc<MetadataImage>,
        client: Client<'_>,
        key: QuotaKey,
        amount: Option<f64>,
        now: Duration,
    ) -> Duration {
        let Some(limit) = self.limits(image).find(key, client) else { return Duration::ZERO };
        let mut rates = self.rates.lock();
        let metered = rates.of(key, (limit.user, limit.client_id), client.user, now, Rate::default);
        if let Some(amount) = amount {
            metered.meter.record(self.windows, amount, now);
            metered.idle_at = now + self.windows.span();
        }
        let wait = metered.meter.excess(self.windows, limit.per_second, now);
        match key {
            // As in Kafka, a long request delays the next one by at most one window.
            QuotaKey::RequestPercentage => wait.min(self.windows.size),
            _ => wait,
        }
    }

    /// Returns the most bytes that a client may fetch at once. More would only make it wait.
    pub(crate) fn fetch_bytes_max(&self, image: &Arc<MetadataImage>, client: Client<'_>) -> Option<usize> {
        let limit = self.limits(image).find(QuotaKey::ConsumerByteRate, client)?;
        let full_windows = self.windows.size * (self.windows.count - 1);
        // With a limit of 0, a fetch would not wait for records, and its client would ask again at once.
        Some(((limit.per_second * full_windows.as_secs_f64()) as usize).max(1))
    }

    /// Charges a client's quota for partitions that it creates or deletes, and returns how long the client must wait
    /// afterwards. If the quota is used up and `is_strict` is true, the change must be refused. The error is the time
    /// until it is possible.
    pub(crate) fn take_partitions(
        &self,
        image: &Arc<MetadataImage>,
        client: Client<'_>,
        partitions: i32,
        is_strict: bool,
        now: Duration,
    ) -> Result<Duration, Duration> {
        let found = self.limits(image).find(QuotaKey::ControllerMutationRate, client);
        let Some(limit) = found else { return Ok(Duration::ZERO) };
        let (windows, per_second) = (self.mutation_windows, limit.per_second);
        let mut buckets = self.mutations.lock();
        let full = || TokenBucket::new(windows, per_second, now);
        let key = QuotaKey::ControllerMutationRate;
        let metered = buckets.of(key, (limit.user, limit.client_id), client.user, now, full);
        let debt = metered.meter.debt(windows, per_second, now);
        if is_strict && !debt.is_zero() {
            return Err(debt);
        }
        metered.meter.take(partitions.into());
        metered.idle_at = now.saturating_add(metered.meter.missing(windows, per_second));
        Ok(match is_strict {
            true => Duration::ZERO,
            false => metered.meter.debt(windows, per_second, now),
        })
    }

    fn limits(&self, image: &Arc<MetadataImage>) -> Arc<Limits> {
        self.limits.get(image, Limits::read)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::super::entity::{EntityName, QuotaDocument, QuotaEntity};
    use super::*;
    use crate::ids::Principal;
    use crate::metadata::Command;

    const SECOND: Duration = Duration::from_secs(1);

    /// Returns an image in which each user has this quota.
    fn image(key: QuotaKey, per_second: f64) -> Arc<MetadataImage> {
        let entity = QuotaEntity { user: Some(EntityName::Default), client_id: None };
        let limits = BTreeMap::from([(key.as_str().to_owned(), per_second)]);
        let put = Command::PutDocument {
            kind: QUOTA.to_owned(),
            name: "each user".to_owned(),
            bytes: QuotaDocument { entity, limits }.to_bytes(),
            expected_version: None,
        };
        Arc::new(MetadataImage::default().after(&put).unwrap().0)
    }

    fn quotas(image: &Arc<MetadataImage>) -> ClientQuotas {
        let quotas = ClientQuotas::new(&BrokerConfig::default());
        assert!(!quotas.has_limits());
        quotas.follow(|| Arc::clone(image));
        assert!(quotas.has_limits());
        quotas
    }

    #[test]
    fn each_user_has_a_rate_of_its_own() {
        let image = image(QuotaKey::ConsumerByteRate, 1000.0);
        let quotas = quotas(&image);
        let (alice, bob) = (Principal::user("alice"), Principal::user("bob"));
        let record = |user, client_id, bytes| {
            let client = Client::new(user, client_id);
            quotas.measure(&image, client, QuotaKey::ConsumerByteRate, Some(bytes), SECOND)
        };
        assert_eq!(record(&alice, "one", 10_000.0), Duration::ZERO);
        assert_eq!(record(&alice, "other", 3000.0), 3 * SECOND);
        assert_eq!(record(&bob, "one", 10_000.0), Duration::ZERO);
        let excess =
            |user| quotas.measure(&image, Client::new(user, ""), QuotaKey::ConsumerByteRate, None, SECOND);
        assert_eq!((excess(&alice), excess(&bob)), (3 * SECOND, Duration::ZERO));
        assert_eq!(quotas.fetch_bytes_max(&image, Client::new(&bob, "")), Some(10_000));
        let produced = quotas.measure(
            &image,
            Client::new(&alice, "one"),
            QuotaKey::ProducerByteRate,
            Some(f64::from(i32::MAX)),
            SECOND,
        );
        assert_eq!(produced, Duration::ZERO, "it has no quota for that");
        let of_one_window =
            ClientQuotas::new(&BrokerConfig::from_flags(&[("quota.window.num", "1")]).unwrap());
        assert_eq!(of_one_window.fetch_bytes_max(&image, Client::new(&bob, "")), Some(1));
    }

    #[test]
    fn a_long_request_delays_the_next_one_for_a_window() {
        let image = image(QuotaKey::RequestPercentage, 1.0);
        let alice = Principal::user("alice");
        let client = Client::new(&alice, "");
        let wait = quotas(&image).measure(&image, client, QuotaKey::RequestPercentage, Some(6000.0), SECOND);
        assert_eq!(wait, SECOND);
    }

    #[test]
    fn partitions_are_refused_while_the_quota_is_overdrawn() {
        let image = image(QuotaKey::ControllerMutationRate, 1.0);
        let quotas = quotas(&image);
        let alice = Principal::user("alice");
        let take = |partitions, is_strict, now| {
            quotas.take_partitions(&image, Client::new(&alice, ""), partitions, is_strict, now)
        };
        assert_eq!(take(13, true, SECOND), Ok(Duration::ZERO), "once, it may be overdrawn");
        assert_eq!(take(1, true, SECOND), Err(2 * SECOND));
        assert_eq!(take(1, false, SECOND), Ok(3 * SECOND), "old clients only wait");
        assert_eq!(take(1, true, 4 * SECOND), Ok(Duration::ZERO));
    }
}
