//! The identity of a call, of which its `Idempotency-Key` is a part. It is equal whenever the same record causes the call.
//!
//! Services remember keys while a node is upgraded, so the hashed bytes must never change. They leave out the headers, because
//! tokens change. The calls of a record that have the same method, URL and body are numbered instead.

use std::collections::{HashMap, VecDeque};

use http::{HeaderMap, HeaderValue, Request};
use millstream_description::{RECORD_HTTP_HEADER, REPLAY_HEADER, RecordPlace};

use crate::batch::{InputBatch, InputRecord};
use crate::http::calls::{Digest, IDEMPOTENCY_KEY, digest};
use crate::state::timers_of;

/// In the dead letter of a sink that names no record: a hash of the record and its failed request, and that request's identity.
pub(crate) const FAILED_CALL_HEADER: &str = "millstream.replay.key";
/// The most calls, and the most replayed records, that an instance remembers until their records are done.
const ENTRIES_MAX: usize = 65_536;
/// Headers that begin like these change the meaning of a request. Others may only have a new token or date.
const MEANINGFUL_HEADERS: [&str; 5] = ["accept", "content-", "if-", "prefer", "range"];
/// Requests for different records may differ in any header, such as `X-Tenant`, unless its name has one of these words.
const VOLATILE_WORDS: [&str; 7] =
    ["authorization", "date", "nonce", "signature", "timestamp", "traceparent", "tracestate"];

/// The topic, the partition and the offset at which a record was read.
type ReadAt = (String, i32, i64);

/// The record for which a call is made.
#[derive(Clone)]
pub(crate) struct CallCause {
    pub(crate) place: RecordPlace,
    /// Replaces the offset in the hash, if that does not identify the cause.
    pub(crate) name: Option<Vec<u8>>,
}

impl CallCause {
    /// Begins the name of a cause that stands for several records.
    pub(crate) const SEVERAL: &str = "records ";

    pub(crate) fn in_batch(input: &InputBatch, offset: i64) -> Option<Self> {
        let at = input.records.partition_point(|record| input.offset(record) < offset);
        let record = input.records.get(at).filter(|record| input.offset(record) == offset)?;
        let topic = input.topic.to_string();
        Some(Self {
            place: RecordPlace { topic, partition: input.partition, offset, timestamp: record.timestamp },
            // The offset of a timer is only its place in the batch.
            name: timers_of(input).map(|_| input.body(record).to_vec()),
        })
    }

    /// Removes the header that names a request's record. Also returns the text after the record's place.
    pub(crate) fn take_from(headers: &mut HeaderMap) -> Result<Option<(Self, String)>, String> {
        let Some(value) = headers.remove(RECORD_HTTP_HEADER) else { return Ok(None) };
        let (place, label) = RecordPlace::parse(value.as_bytes()).ok_or_else(|| {
            format!("the header {RECORD_HTTP_HEADER} must be \"TOPIC PARTITION OFFSET TIMESTAMP\"")
        })?;
        Ok(Some((Self { place, name: None }, label.to_owned())))
    }

    fn read_at(&self) -> ReadAt {
        (self.place.topic.clone(), self.place.partition, self.place.offset)
    }
}

/// A call, with its number among the similar ones of its record.
#[derive(Clone)]
pub(crate) struct NumberedCall {
    similar: (ReadAt, Digest),
    number: u32,
    pub(crate) identity: Digest,
    /// The hash of its method, URL and body, if it has a key that does not follow from the place of one record.
    content: Option<Digest>,
}

impl NumberedCall {
    pub(super) fn read_at(&self) -> ReadAt {
        self.similar.0.clone()
    }
}

/// A record that was replayed from a dead letter.
struct Replayed {
    /// The timestamp that it has now.
    timestamp: i64,
    first: RecordPlace,
    /// The two parts of its [`FAILED_CALL_HEADER`].
    failed_call: Option<[Digest; 2]>,
}

/// A number, and the request that had it last.
struct Holder {
    number: u32,
    request: Digest,
    meaning: Digest,
}

#[derive(Default)]
struct Numbers {
    used: Vec<Holder>,
    /// The numbers of earlier attempts, which wait for their calls to be repeated.
    free: VecDeque<Holder>,
}

#[derive(Default)]
pub(crate) struct CallKeys {
    /// Stands for the plugin in its stage.
    owner: Digest,
    replayed: HashMap<ReadAt, Replayed>,
    numbers: HashMap<(ReadAt, Digest), Numbers>,
    holders: usize,
    /// The calls for several records that have failed since the last poll or rejection, by their identity.
    failed: HashMap<Digest, NumberedCall>,
    /// True if a sink's keys have not depended on its polls. None before its first call.
    pub(crate) names_records: Option<bool>,
}

impl CallKeys {
    pub(super) fn new(owner: Digest) -> Self {
        Self { owner, ..Self::default() }
    }

    /// Notes the first places of the replayed records in a batch from a topic. Returns true if it has any.
    pub(crate) fn note_replays(&mut self, input: &InputBatch) -> bool {
        if !input.may_have_header(REPLAY_HEADER) {
            return false;
        }
        let replays = input.records.iter().filter_map(|record| {
            let first = first_place(input, record)?;
            let header = input.fields(record).fields().2.last_of(FAILED_CALL_HEADER.as_bytes());
            let failed_call = header.and_then(|header| {
                let mut parts = [Digest::default(); 2];
                hex::decode_to_slice(header.value?, parts.as_flattened_mut()).ok()?;
                Some(parts)
            });
            Some((
                (input.topic.to_string(), input.partition, input.offset(record)),
                Replayed { timestamp: record.timestamp, first, failed_call },
            ))
        });
        let mut replays = replays.peekable();
        let has_any = replays.peek().is_some();
        self.replayed.extend(replays.take(ENTRIES_MAX - self.replayed.len()));
        has_any
    }

    /// Remembers only the records that `is_open` accepts by their topic, partition and offset.
    pub(crate) fn retain(&mut self, is_open: impl Fn(&str, i32, i64) -> bool) {
        self.replayed.retain(|(topic, partition, offset), _| is_open(topic, *partition, *offset));
        self.numbers.retain(|((topic, partition, offset), _), _| is_open(topic, *partition, *offset));
        self.holders = self.numbers.values().map(|of| of.used.len() + of.free.len()).sum();
        self.failed.clear();
    }

    /// Begins an attempt at a batch, in which all calls may be repeated.
    pub(super) fn begin(&mut self, input: &InputBatch) {
        let first = input.records.first().map_or(0, |record| input.offset(record));
        self.retain(|topic, partition, offset| {
            topic == &*input.topic && partition == input.partition && offset >= first
        });
        for Numbers { used, free } in self.numbers.values_mut() {
            free.extend(used.drain(..));
            free.make_contiguous().sort_unstable_by_key(|holder| holder.number);
        }
    }

    /// Hashes a call without its number.
    fn hash<B>(&self, cause: &CallCause, request: &Request<B>, body: &[u8]) -> Digest {
        let (place, timestamp) = match self.replayed.get(&cause.read_at()) {
            Some(Replayed { timestamp, first, .. }) if *timestamp == cause.place.timestamp => {
                (first, first.timestamp)
            }
            // The stage has set another timestamp, as it did the first time.
            Some(Replayed { first, .. }) => (first, cause.place.timestamp),
            None => (&cause.place, cause.place.timestamp),
        };
        digest([
            &self.owner[..],
            place.topic.as_bytes(),
            &place.partition.to_le_bytes(),
            cause.name.as_deref().unwrap_or(&place.offset.to_le_bytes()),
            &timestamp.to_le_bytes(),
            request.method().as_str().as_bytes(),
            request.uri().to_string().as_bytes(),
            body,
        ])
    }

    /// Numbers a call, unless there are too many. `body` may only stand for the body. `whole` is the digest of the request
    /// with its headers.
    pub(crate) fn number<B>(
        &mut self,
        cause: &CallCause,
        request: &Request<B>,
        body: &[u8],
        whole: Digest,
    ) -> Option<NumberedCall> {
        let similar = (cause.read_at(), self.hash(cause, request, body));
        let has_room = self.holders < ENTRIES_MAX;
        let Numbers { used, free } = match has_room {
            true => self.numbers.entry(similar.clone()).or_default(),
            false => self.numbers.get_mut(&similar)?,
        };
        let meaning = meaning_of(cause, request.headers());
        // A plugin may repeat its calls in another order, or only some of them.
        let equal = free.iter().position(|holder| holder.request == whole);
        let number = match equal.or_else(|| free.iter().position(|holder| holder.meaning == meaning)) {
            Some(at) => free.remove(at)?.number,
            None if has_room => {
                self.holders += 1;
                u32::try_from(used.len() + free.len() + 1).expect("at most ENTRIES_MAX")
            }
            None => return None,
        };
        used.push(Holder { number, request: whole, meaning });
        let content =
            || digest([request.method().as_str().as_bytes(), request.uri().to_string().as_bytes(), body]);
        let replayed = self.replayed.get(&similar.0).filter(|_| number == 1 && cause.name.is_none());
        let inherited = replayed.and_then(|Replayed { first, failed_call, .. }| {
            let [failed, identity] = (*failed_call)?;
            (failed == self.hash_failed(first, &content())).then_some(identity)
        });
        let identity = inherited.unwrap_or_else(|| digest([&similar.1[..], &number.to_le_bytes()]));
        self.failed.remove(&identity);
        let content = (cause.name.is_some() && needs_key(request)).then(content);
        Some(NumberedCall { similar, number, identity, content })
    }

    /// Notes that a call has no answer, or a refusal.
    pub(crate) fn note_failure(&mut self, call: &NumberedCall) {
        if call.content.is_some() {
            self.failed.insert(call.identity, call.clone());
        }
    }

    /// Notes that a sink rejects a record. If one call has failed before that, it was for this record: returns the
    /// [`FAILED_CALL_HEADER`] with which a replay of the record repeats its key.
    pub(crate) fn note_rejection(&mut self, record: &RecordPlace) -> Option<String> {
        let mut failed = std::mem::take(&mut self.failed).into_values();
        let (Some(call), None) = (failed.next(), failed.next()) else { return None };
        // An equal request is now that of another record, and not a retry.
        let Numbers { used, free } = self.numbers.get_mut(&call.similar)?;
        let at = free.iter().position(|holder| holder.number == call.number);
        used.extend(at.and_then(|at| free.remove(at)));
        Some(hex::encode([self.hash_failed(record, &call.content?), call.identity].as_flattened()))
    }

    fn hash_failed(&self, record: &RecordPlace, content: &Digest) -> Digest {
        digest([&self.owner[..], record.to_string().as_bytes(), &content[..]])
    }

    /// Notes that a call has failed. If the plugin sends it again, that is a retry, and gets the same number.
    pub(crate) fn release(&mut self, call: &NumberedCall) {
        if let Some(Numbers { used, free }) = self.numbers.get_mut(&call.similar)
            && let Some(at) = used.iter().position(|holder| holder.number == call.number)
        {
            free.push_back(used.swap_remove(at));
        }
    }
}

/// Returns the place at which a record first arrived, if it was replayed from a dead letter.
pub(crate) fn first_place(input: &InputBatch, record: &InputRecord) -> Option<RecordPlace> {
    let header = input.fields(record).fields().2.last_of(REPLAY_HEADER.as_bytes())?;
    RecordPlace::of_replay(header.value?, &input.topic)
}

/// Hashes a request with its headers.
pub(crate) fn whole_digest(method: &str, url: &str, headers: &HeaderMap, body: &[u8]) -> Digest {
    let headers = headers.iter().flat_map(|(name, value)| [name.as_str().as_bytes(), value.as_bytes()]);
    digest([method.as_bytes(), url.as_bytes(), body].into_iter().chain(headers))
}

/// True if a request may change something, and has no key.
pub(crate) fn needs_key<B>(request: &Request<B>) -> bool {
    !matches!(request.method().as_str(), "GET" | "HEAD") && !request.headers().contains_key(IDEMPOTENCY_KEY)
}

/// Hashes the headers in which a retry does not differ from its first attempt.
fn meaning_of(cause: &CallCause, headers: &HeaderMap) -> Digest {
    let has_several = cause.name.as_ref().is_some_and(|name| name.starts_with(CallCause::SEVERAL.as_bytes()));
    let is_meaningful = |name: &str| match has_several {
        true => !name.split('-').any(|word| VOLATILE_WORDS.contains(&word)),
        false => MEANINGFUL_HEADERS.iter().any(|start| name.starts_with(start)),
    };
    let mut lines: Vec<_> = headers
        .iter()
        .filter(|(name, _)| is_meaningful(name.as_str()))
        .map(|(name, value)| [name.as_str().as_bytes(), value.as_bytes()])
        .collect();
    lines.sort_unstable();
    digest(lines.into_iter().flatten())
}

/// Gives a key to a request that needs one. Without an identity the key is random, and so lasts only through
/// the host's retries.
pub(crate) fn add_idempotency_key<B>(request: &mut Request<B>, identity: Option<Digest>) {
    if !needs_key(request) {
        return;
    }
    let mut bytes = identity.unwrap_or_default();
    if identity.is_none() {
        getrandom::fill(&mut bytes).expect("the system has random bytes");
    }
    let key = HeaderValue::try_from(hex::encode(&bytes[..16])).expect("digits fit into a header");
    request.headers_mut().insert(IDEMPOTENCY_KEY, key);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::tests::sample;

    fn post(keys: &mut CallKeys, cause: &CallCause, language: &str, token: &str) -> NumberedCall {
        let request = Request::post("http://a.test/pay").header("accept-language", language);
        let request = request.header("authorization", token).body(()).unwrap();
        keys.number(cause, &request, b"5", digest([language, token].map(str::as_bytes))).unwrap()
    }

    #[test]
    fn the_key_is_that_of_release_0_4() {
        let cause = CallCause { place: RecordPlace::parse(b"in 1 2 3").unwrap().0, name: None };
        let identity = post(&mut CallKeys::default(), &cause, "en", "a").identity;
        assert_eq!(hex::encode(&identity[..16]), "6aa749653e2a09aacd92ed6ba53f38eb");
    }

    #[test]
    fn a_request_of_a_poll_does_not_get_the_key_of_a_failed_one_with_other_headers() {
        let name = Some(format!("{}2 9", CallCause::SEVERAL).into_bytes());
        let cause = CallCause { place: RecordPlace::parse(b"in 1 2 3").unwrap().0, name };
        let mut keys = CallKeys::default();
        for (tenant, token, number) in [("a", "old", 1), ("b", "old", 2), ("a", "new", 1)] {
            let request = Request::post("http://a.test/pay").header("x-tenant", tenant);
            let request = request.header("authorization", token).body(()).unwrap();
            let call =
                keys.number(&cause, &request, b"5", digest([tenant, token].map(str::as_bytes))).unwrap();
            assert_eq!(call.number, number);
            keys.release(&call);
        }
    }

    #[test]
    fn a_repeated_call_keeps_its_number_and_another_call_gets_a_new_one() {
        let input = sample(1);
        let cause = CallCause::in_batch(&input, input.base_offset).unwrap();
        let mut keys = CallKeys::default();
        let attempts = [
            [("en", "a", 1), ("de", "a", 2), ("de", "b", 3)],
            [("de", "b", 3), ("fr", "a", 4), ("de", "new", 2)],
            [("en", "a", 1), ("en", "a", 5), ("fr", "a", 4)],
        ];
        for calls in attempts {
            keys.begin(&input);
            for (language, token, number) in calls {
                let failed = post(&mut keys, &cause, language, token);
                keys.release(&failed);
                assert_eq!([failed.number, post(&mut keys, &cause, language, token).number], [number; 2]);
            }
        }
    }
}
