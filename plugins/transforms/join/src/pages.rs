//! The store `pages`, to which each waiting record is written once.
//!
//! A page has records of one topic and one call. No later call changes it, and it is deleted as a whole. Pages are sorted
//! by the time of their first record, which is their earliest. The text of a page is `TOPIC:`, and for each record
//! ` MILLISECONDS LENGTH:KEY LENGTH:VALUE`. The milliseconds count from the first record.

use std::cell::{Ref, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use millstream_sdk::prelude::*;
use millstream_sdk::state::Value;
use serde::{Deserialize, Serialize};
use table_rows::STEP_BYTES;

use crate::text::{MALFORMED, Reader, put_bytes, put_number};

/// The size of a page. The value of a partner is read with its whole page. A larger record has a page of its own.
const PAGE_BYTES: usize = 4000;
const PAGE_RECORDS: usize = 64;
/// A page spans at most a slice of time. After so many pages, those of a call may span a minute, so that a backlog of
/// rare records also fills its pages.
const NARROW_PAGES: usize = 4;
const WIDE_PAGE_MS: i64 = 60_000;
/// Most sweeps need a page of each topic, and the page behind them.
const SCANNED_PAGES: u32 = 3;

/// Identifies a page. No id is used twice in a partition.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct PageId {
    /// The timestamp of its first record.
    pub(crate) from: i64,
    pub(crate) number: u64,
}

/// The place of a record's value.
#[derive(Clone, Copy)]
pub(crate) struct Address {
    pub(crate) page: PageId,
    pub(crate) offset: u32,
}

/// The text of a page. The store's cache shares it, so that a further record does not copy it.
#[derive(Clone)]
struct Text(Rc<RefCell<Vec<u8>>>);

/// A page that was read, without the values.
pub(crate) struct Page {
    pub(crate) id: PageId,
    pub(crate) topic: String,
    /// The latest timestamp.
    pub(crate) to: i64,
    /// The timestamps and the keys. There is at least one.
    pub(crate) records: Vec<(i64, Vec<u8>)>,
}

/// A page of this call that takes further records.
struct OpenPage {
    id: PageId,
    key: Vec<u8>,
    text: Text,
    records: usize,
}

pub(crate) struct Pages {
    store: State<Text>,
    slice_ms: i64,
    /// The call that `open`, `added` and `last_read` belong to.
    call: u64,
    /// By the timestamps of their first records.
    open: BTreeMap<i64, OpenPage>,
    added: usize,
    last_read: Option<(PageId, Option<Text>)>,
    /// Only a guess: another instance may have used it.
    next_number: u64,
}

impl Pages {
    pub(crate) fn open(slice_ms: i64) -> Result<Self> {
        Ok(Self {
            store: State::open("pages")?,
            slice_ms,
            call: 0,
            open: BTreeMap::new(),
            added: 0,
            last_read: None,
            next_number: 0,
        })
    }

    /// Returns true if the record is the first of its call.
    pub(crate) fn begin_record(&mut self) -> bool {
        let is_first = std::mem::replace(&mut self.call, self.store.call_number()) != self.call;
        if is_first {
            self.close();
        }
        is_first
    }

    /// Lets no page take further records.
    pub(crate) fn close(&mut self) {
        self.open.clear();
        self.added = 0;
        self.last_read = None;
    }

    /// Adds a record to an open page, if one fits. The open pages must be of its topic.
    pub(crate) fn append(&mut self, at: i64, key: &[u8], value: &str) -> Result<Option<Address>> {
        let span_ms = self.slice_ms.max(if self.added > NARROW_PAGES { WIDE_PAGE_MS } else { 0 });
        let Some((&from, page)) = self.open.range_mut(at - span_ms + 1..=at).next_back() else {
            return Ok(None);
        };
        if page.records == PAGE_RECORDS || page.text.0.borrow().len() + key.len() + value.len() > PAGE_BYTES {
            self.open.remove(&from);
            return Ok(None);
        }
        page.push(&mut self.store, at, key, value).map(Some)
    }

    /// Begins a page with a record. The page has the time of `least`, and at least its number.
    pub(crate) fn add(&mut self, least: PageId, topic: &str, key: &[u8], value: &str) -> Result<Address> {
        let mut id = PageId { number: least.number.max(self.next_number), ..least };
        let mut step = 1;
        while self.store.get(id.key())?.is_some() {
            id.number += step;
            step *= 2;
        }
        self.next_number = id.number + 1;
        self.added += 1;
        let text = Text(Rc::new(RefCell::new([topic.as_bytes(), b":"].concat())));
        let mut page = OpenPage { id, key: id.key(), text, records: 0 };
        let address = page.push(&mut self.store, id.from, key, value)?;
        self.open.insert(id.from, page);
        Ok(address)
    }

    /// Returns the value of a record, or `None` if its page is deleted.
    pub(crate) fn value(&mut self, address: Address) -> Result<Option<Ref<'_, [u8]>>> {
        if self.last_read.as_ref().is_none_or(|(id, _)| *id != address.page) {
            self.last_read = Some((address.page, self.store.get(address.page.key())?));
        }
        let Some((_, Some(text))) = &self.last_read else { return Ok(None) };
        let value =
            Ref::filter_map(text.0.borrow(), |text| Reader(text.get(address.offset as usize..)?).bytes(b' '));
        value.map(Some).map_err(|_| malformed())
    }

    /// Returns up to `count` pages from `start` on that begin before `time`, and the page behind them.
    pub(crate) fn before(&self, start: PageId, time: i64, count: usize) -> Result<(Vec<Page>, Option<Page>)> {
        // The host skips deleted entries fastest in a scan of a whole store.
        let start = if start == PageId::default() { Vec::new() } else { start.key() };
        let mut pages = Vec::new();
        let mut bytes = 0;
        for entry in self.store.range(start, "~")?.expecting(SCANNED_PAGES) {
            let (key, text) = entry?;
            let text = text.0.borrow();
            let page = Page::read(&key, &text).ok_or_else(malformed)?;
            if page.id.from >= time || pages.len() == count || bytes >= STEP_BYTES {
                return Ok((pages, Some(page)));
            }
            bytes += text.len();
            pages.push(page);
        }
        Ok((pages, None))
    }

    pub(crate) fn delete(&mut self, id: PageId) -> Result {
        self.close();
        self.store.delete(id.key())
    }
}

fn malformed() -> Error {
    Error::stop(format!("a value of store \"pages\" can't be read: {MALFORMED}"))
}

impl PageId {
    /// Returns a key like `m1700000000000b17`. A letter counts the digits behind it, so keys have the order of their ids.
    fn key(self) -> Vec<u8> {
        let mut key = Vec::with_capacity(24);
        for number in [self.from.unsigned_abs(), self.number] {
            put_number(&mut key, b'a' + number.checked_ilog10().unwrap_or(0) as u8, number);
        }
        key
    }
}

impl OpenPage {
    fn push(&mut self, store: &mut State<Text>, at: i64, key: &[u8], value: &str) -> Result<Address> {
        // The SDK may have written the page and emptied its cache since the last record.
        store.put(&self.key, self.text.clone())?;
        self.records += 1;
        let mut text = self.text.0.borrow_mut();
        put_number(&mut text, b' ', at.abs_diff(self.id.from));
        put_bytes(&mut text, b' ', key);
        let offset = text.len() as u32;
        put_bytes(&mut text, b' ', value.as_bytes());
        Ok(Address { page: self.id, offset })
    }
}

impl Page {
    fn read(key: &[u8], text: &[u8]) -> Option<Self> {
        let mut key = Reader(key);
        let id = PageId { from: key.number(*key.0.first()?)?, number: key.number(*key.0.first()?)? };
        let mut text = Reader(text);
        let topic = text.topic()?.to_owned();
        let mut records = Vec::new();
        while !text.0.is_empty() {
            records.push((id.from.checked_add(text.number(b' ')?)?, text.bytes(b' ')?.to_vec()));
            text.bytes(b' ')?;
        }
        Some(Self { id, topic, to: records.iter().map(|(at, _)| *at).max()?, records })
    }

    pub(crate) fn first_key(&self) -> &[u8] {
        &self.records[0].1
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.records.iter().map(|(_, key)| &key[..])
    }
}

impl Value for Text {
    fn encode(&self) -> Result<Vec<u8>, String> {
        Ok(self.0.borrow().clone())
    }

    fn decode(bytes: &[u8]) -> Result<Self, String> {
        Ok(Self(Rc::new(RefCell::new(bytes.to_vec()))))
    }
}
