//! The position of the source, which is saved with the records of each page.

use std::collections::BTreeSet;

use millstream_sdk::run::http::{Request, Response};
use serde::{Deserialize, Serialize};

use crate::split::Item;

/// These two limits keep a position below the 64 KiB that the node stores.
const PAGES_BYTES_MAX: usize = 32 * 1024;
const REMEMBERED_MAX: usize = 1000;

#[derive(Serialize, Deserialize, Default, Debug, Clone, PartialEq)]
#[serde(default)]
pub(crate) struct Position {
    /// Those of the first page.
    #[serde(flatten)]
    validators: Validators,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cursor: Option<String>,
    /// The pages after the first, in the order of their links. If there are too many, the earliest are missing.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pages: Vec<Page>,
    /// The index of the page that is requested next. `None` is the first page.
    #[serde(skip_serializing_if = "Option::is_none")]
    page: Option<usize>,
    /// The fingerprint of the `url` to which the pages belong.
    #[serde(skip_serializing_if = "Option::is_none")]
    pages_of: Option<u64>,
    /// With a cursor: the fingerprints of the last answer with elements, and of its last elements.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    remembered: BTreeSet<u64>,
}

#[derive(Serialize, Deserialize, Debug, Clone, PartialEq)]
struct Page {
    url: String,
    #[serde(flatten)]
    validators: Validators,
}

/// The headers by which a server recognises that a page has not changed.
#[derive(Serialize, Deserialize, Default, Debug, Clone, PartialEq)]
struct Validators {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    etag: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    last_modified: Option<String>,
}

impl Position {
    /// Forgets the pages if they belong to another `url`.
    pub(crate) fn adopt(&mut self, url: &str) {
        let of_url = Some(fingerprint(url.as_bytes()));
        if std::mem::replace(&mut self.pages_of, of_url) != of_url {
            self.forget_pages();
        }
    }

    pub(crate) fn forget_pages(&mut self) {
        self.pages.clear();
        self.page = None;
    }

    /// Returns the URL of the current page, unless that is the first page.
    pub(crate) fn link(&self) -> Option<&str> {
        Some(&self.pages.get(self.page?)?.url)
    }

    /// Returns the URL that has followed the current page the last time.
    pub(crate) fn known_next(&self) -> Option<String> {
        Some(self.pages.get(self.next_index())?.url.clone())
    }

    /// Returns true if the links since the first page have led to `url` already.
    pub(crate) fn has_passed(&self, url: &str) -> bool {
        self.pages.iter().take(self.next_index()).any(|page| page.url == url)
    }

    fn next_index(&self) -> usize {
        self.page.map_or(0, |page| page.saturating_add(1))
    }

    /// Asks for the current page only if it has changed.
    pub(crate) fn conditional(&self, mut request: Request) -> Request {
        let page = self.page.and_then(|page| self.pages.get(page));
        let Validators { etag, last_modified } = page.map_or(&self.validators, |page| &page.validators);
        for (name, value) in [("If-None-Match", etag), ("If-Modified-Since", last_modified)] {
            if let Some(value) = value {
                request = request.header(name, value.as_str());
            }
        }
        request
    }

    pub(crate) fn note_validators(&mut self, response: &Response) {
        let header = |name| response.header(name).map(str::to_owned);
        let page = self.page.and_then(|page| self.pages.get_mut(page));
        *page.map_or(&mut self.validators, |page| &mut page.validators) =
            Validators { etag: header("etag"), last_modified: header("last-modified") };
    }

    /// Moves to the page `next`, or after the last page to the first one.
    pub(crate) fn turn_to(&mut self, next: Option<String>) {
        let mut index = self.next_index();
        let has_next = next.is_some();
        if next != self.known_next() {
            self.pages.truncate(index);
            self.pages.extend(next.map(|url| Page { url, validators: Validators::default() }));
        }
        let size = |pages: &[Page]| serde_json::to_vec(pages).map_or(0, |json| json.len());
        while index > 0 && !self.pages.is_empty() && size(&self.pages) > PAGES_BYTES_MAX {
            self.pages.remove(0);
            index -= 1;
        }
        self.page = has_next.then_some(index);
    }

    /// Moves to the first page, and keeps the others for the next round.
    pub(crate) fn rewind(&mut self) {
        self.page = None;
    }

    /// Removes the elements that the last answer had too. Servers repeat the element at the cursor, or a whole answer
    /// if the cursor has not moved.
    pub(crate) fn remove_repeated(&mut self, body: &[u8], items: &mut Vec<Item<'_>>) {
        if items.is_empty() {
            return;
        }
        let whole = fingerprint(body);
        let last = items.iter().rev().take(REMEMBERED_MAX).map(|item| fingerprint(item.value));
        let before = std::mem::replace(&mut self.remembered, last.chain([whole]).collect());
        // Pages behind a link don't overlap, so equal elements there are different records.
        if self.page.is_none() {
            items.retain(|item| !before.contains(&whole) && !before.contains(&fingerprint(item.value)));
        }
    }
}

/// FNV-1a. Unlike the hasher of the standard library, it is the same in every release.
fn fingerprint(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}
