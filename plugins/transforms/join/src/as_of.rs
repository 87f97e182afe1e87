//! Gives each record the version that a row had at the record's time.
//!
//! A record waits until event time has passed it, so that all earlier versions have arrived. Versions are never deleted,
//! so a record of any age gets the right one.

use std::borrow::Cow;
use std::collections::BTreeSet;

use millstream_sdk::description::READING_HEADER;
use millstream_sdk::prelude::*;
use millstream_sdk::state::Bytes;
use record_gate::{Held, Waiting, order_of};
use table_rows::key_field::is_text_with_quotes;
use table_rows::shuffle::{Change, Envelopes};
use table_rows::{MadeWith, STEP_BYTES, STEP_ROWS, WORK, changed, check_whole, plain_key, prefix_of};

use crate::IGNORED_RECORDS;
use crate::config::Plan;
use crate::json::Json;
use crate::written::Written;

/// The key of the timers that end a wait.
pub(crate) const WAKE: &[u8] = b"\0as-of";

/// The value of a version that deletes its row.
const DELETED: &str = "null";

/// The time of a version as bytes that sort the latest one first, and its JSON.
type Version = (Vec<u8>, Vec<u8>);

pub(crate) struct AsOf {
    plan: Plan,
    made_with: MadeWith,
    waiting: Waiting,
    envelopes: Envelopes,
    /// By key as it is spelled, the latest first, as [`Written::stored`] texts.
    versions: State<Bytes>,
    /// By a key like `1.1`, its other spellings that have versions, like `1.10` or `"1.1"`.
    spellings: State<BTreeSet<Vec<u8>>>,
    /// By version and origin, the last place of the records that had a number. By version and `!`, the lane of those that
    /// have lost their origin, or nothing if they have several.
    places: State<Bytes>,
    /// By key, the latest time for which a version was looked up.
    answered: State<i64>,
    timers: Timers,
}

impl AsOf {
    pub(crate) fn open(plan: Plan) -> Result<Self> {
        Ok(Self {
            made_with: MadeWith::open(&plan.sides[1 - plan.main].topic)?,
            plan,
            waiting: Waiting::open()?,
            envelopes: Envelopes::new()?,
            versions: State::open("versions")?,
            spellings: State::open("spellings")?,
            places: State::open("places")?,
            answered: State::open("answered")?,
            timers: Timers::open()?,
        })
    }

    pub(crate) fn record(&mut self, record: &Record<'_>, out: &mut Output<'_>) -> Result<()> {
        self.made_with.check("another `as_of`")?;
        match record.timer().and(record.key()) {
            Some(WAKE) => return self.timers.set(Clock::Event, WORK, 0),
            Some(WORK) => return self.release(record, out),
            Some(_) => return Err(changed("`within`")),
            None => self.made_with.count(self.made_with.is_used()?, true)?,
        }
        let (is_main, at) = (self.plan.side_of_timed(record)? == self.plan.main, record.timestamp());
        let value = record.value().map(Json::new).transpose()?;
        match record.key() {
            key if is_main && value.is_some() => {
                self.waiting.add(record, &key.map(prefix_of).unwrap_or_default())?;
                self.timers.set(Clock::Event, WAKE, self.plan.end_of_wait(at))
            }
            Some([b'{', b'"', ..]) if !is_main => {
                Err(Error::stop("its key is an object: name its field in the stage's `by`, like $key.id"))
            }
            Some(key) if !is_main => {
                let value = value.filter(|_| Change::of(record, &self.envelopes).exists);
                value.iter().try_for_each(|json| check_whole(json.text()))?;
                self.add_version(record, key, value.as_ref().map_or(DELETED, Json::text))
            }
            None if !is_main && Change::of(record, &self.envelopes).is_truncate => Err(Error::stop(
                "`as_of` can't follow a TRUNCATE: filter it out, to keep the versions before it",
            )),
            _ => metrics::counter(IGNORED_RECORDS, 1),
        }
    }

    fn add_version(&mut self, record: &Record<'_>, key: &[u8], value: &str) -> Result<()> {
        let (written, at) = (Written::of(record), record.timestamp());
        let json = match written.json() {
            Some(json) if self.keeps_bytes(record, key, json, value)? => Some(json),
            _ => None,
        };
        let spelling = json.or(written.spelling());
        let version = version_key(&prefix_of(spelling.unwrap_or(key)), at);
        if self.is_replaced(&version, record)?
            || (self.answered.get(prefix_of(key))? >= Some(at) && !self.plan.takes_late(at)?)
        {
            return Ok(());
        }
        self.check_tie(&version, record, value)?;
        if let Some(bytes @ [b'"' | b'{', ..]) = json.or(written.text()) {
            self.end_version_of_producer(bytes, at)?;
        }
        if let Some(spelling) = spelling {
            let mut known = self.spellings.get(prefix_of(key))?.unwrap_or_default();
            if known.insert(spelling.to_vec()) {
                self.spellings.put(prefix_of(key), known)?;
            }
        }
        self.versions.put(version, Bytes::from(&*written.stored(value)))
    }

    /// True if a `key` that was written as `json` is stored by those bytes, so that x can't hide the text `"x"`.
    fn keeps_bytes(&self, record: &Record<'_>, key: &[u8], json: &[u8], value: &str) -> Result<bool> {
        // In a stage's table, `"x"` is a text or the JSON of x, and a tombstone does not show which.
        if record.header(READING_HEADER).is_some() {
            return Ok(true);
        }
        let has_bytes = |stored: &Bytes| Written::split(stored).0.json() == Some(json);
        // These bytes may also be the plain form of another key, which has more quotes.
        let is_known = self.spellings.get(prefix_of(key))?.is_some_and(|known| known.contains(json))
            && self.version_at(&prefix_of(json), i64::MAX)?.is_some_and(|(_, latest)| has_bytes(&latest));
        if !is_known && !is_text_with_quotes(json, value.as_bytes()) {
            return Ok(false);
        }
        // A later version with these bytes, such as a delete, must still end this one.
        let plain = prefix_of(&plain_key(json, true)?);
        let later =
            self.versions.range(version_key(&plain, i64::MAX), version_key(&plain, record.timestamp()))?;
        for version in later {
            if has_bytes(&version?.1) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Ends the version that a key had before its table had a writer. That one is stored by its plain key.
    fn end_version_of_producer(&mut self, key: &[u8], at: i64) -> Result<()> {
        let prefix = prefix_of(&plain_key(key, true)?);
        if self
            .version_at(&prefix, at)?
            .is_some_and(|(_, stored)| Written::split(&stored).0.json() == Some(key))
        {
            self.versions.put(version_key(&prefix, at), DELETED.into())?;
        }
        Ok(())
    }

    /// Notes the place of a version. Returns true if a later record of its origin, with the same time, has overtaken it.
    fn is_replaced(&mut self, version: &[u8], record: &Record<'_>) -> Result<bool> {
        let Some(order) = order_of(record) else { return Ok(false) };
        let (origin, place) = order.split_at(order.iter().position(|byte| *byte == b' ').unwrap_or(0));
        let key = [version, origin].concat();
        if self.places.get(&key)?.is_some_and(|last| last.0.as_slice() > place) {
            return Ok(true);
        }
        self.places.put(key, Bytes(place.to_vec())).map(|()| false)
    }

    /// Stops if a version differs from another one with its time, and their order is lost.
    fn check_tie(&mut self, version: &[u8], record: &Record<'_>, value: &str) -> Result<()> {
        let Some(lane) = order_of(record).and_then(record_gate::lost_lane) else { return Ok(()) };
        let key = [version, b"!"].concat();
        let has_one_lane = self.places.get(&key)?.is_none_or(|known| known.0 == lane);
        if !has_one_lane {
            let stored = self.versions.get(version)?.unwrap_or_else(|| DELETED.into());
            if Written::split(&stored).1 != value.as_bytes() {
                return Err(record_gate::lost_tie(record.timestamp()));
            }
        }
        self.places.put(key, Bytes(if has_one_lane { lane } else { Vec::new() }))
    }

    fn release(&mut self, timer: &Record<'_>, out: &mut Output<'_>) -> Result<()> {
        let waits_from =
            self.timers.event_time()?.map_or(0, |now| now.saturating_sub(self.plan.wait_ms).max(0));
        let (due, next) = self.waiting.before(waits_from, STEP_ROWS, STEP_BYTES)?;
        for mut held in due {
            if out.bytes() >= STEP_BYTES {
                return self.timers.set(Clock::Event, WORK, 0);
            }
            let written = Written::new(|name| held.header(name));
            let version = self.version_for(&held, written)?;
            if version != DELETED.as_bytes() || self.plan.sides[self.plan.main].writes_unmatched {
                let value = Json::new(held.value().unwrap_or_default())?;
                let pair = self.plan.pair(self.plan.main, value.text().as_bytes(), &version);
                written.restore(held.restore(out.record(timer)), written.own_key()).value(pair).emit()?;
            }
            held.copies = 0;
            self.waiting.put(held)?;
        }
        match next {
            Some(at) if at < waits_from => self.timers.set(Clock::Event, WORK, 0),
            Some(at) => self.timers.set(Clock::Event, WAKE, self.plan.end_of_wait(at)),
            None => Ok(()),
        }
    }

    /// Returns the JSON of a record's partner. As in a lookup, the row with the record's own spelling comes first.
    fn version_for(&mut self, held: &Held, own: Written<'_>) -> Result<Vec<u8>> {
        let shortest = held.group();
        if shortest.is_empty() {
            return Ok(DELETED.into());
        }
        self.answered.update(shortest, |latest| held.at.max(latest.unwrap_or(0)))?;
        // A text with quotes may have the bytes of its key.
        let spellings = own.json().filter(|key| key.starts_with(b"\"")).into_iter().chain(own.spelling());
        for prefix in spellings.map(|spelling| Cow::Owned(prefix_of(spelling))).chain([shortest.into()]) {
            if let Some((_, partner)) = self.partner_in(&prefix, held, own)? {
                return Ok(partner);
            }
        }
        let mut others = Vec::new();
        for spelling in self.spellings.get(shortest)?.unwrap_or_default() {
            others.extend(self.partner_in(&prefix_of(&spelling), held, own)?);
        }
        Ok(others.into_iter().min().map_or_else(|| DELETED.into(), |(_, latest)| latest))
    }

    /// Returns the version that one spelling of a key had at a record's time, if that equals the record's key and is no delete.
    fn partner_in(&self, prefix: &[u8], held: &Held, own: Written<'_>) -> Result<Option<Version>> {
        let Some((key, stored)) = self.version_at(prefix, held.at)? else { return Ok(None) };
        let (written, value) = Written::split(&stored);
        let is_partner = value != DELETED.as_bytes()
            && own.finds(held.record_key().unwrap_or_default(), written, value)?;
        Ok(is_partner.then(|| (key[prefix.len()..].to_vec(), value.to_vec())))
    }

    /// Returns the entry of the latest version up to a time.
    fn version_at(&self, prefix: &[u8], at: i64) -> Result<Option<(Vec<u8>, Bytes)>> {
        let earlier = self.versions.range(version_key(prefix, at), [prefix, b"!"].concat())?;
        earlier.expecting(1).next().transpose()
    }
}

fn version_key(prefix: &[u8], at: i64) -> Vec<u8> {
    [prefix, format!(" {:016x}", !at).as_bytes()].concat()
}
