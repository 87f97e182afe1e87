//! For each key, a sorted multiset of any size: the rows of a join's key, or the values of a group.
//!
//! A bag consists of pages. Its last one is stored under the bag's key, so a small bag needs no scan, and is read together with
//! those of the next records. Each other page is stored under that key and the page's upper bound. No key may begin another one.
//!
//! Changes stay here until the end of the call. Until then pages are only split, so a range that is not cached is as it is stored.

use millstream_sdk::prelude::*;
use millstream_sdk::state::{Bytes, Format};

use crate::map::{Map, compare, entry};
use crate::page::{Entry, Page};
use crate::{damaged, too_many};

pub struct Bags {
    stores: Stores,
    cached: Map<Bag>,
    scratch: Vec<u8>,
}

struct Stores {
    lasts: State<Bytes>,
    pages: State<Bytes>,
    /// The bytes of the cached pages when they were read.
    read_bytes: usize,
}

impl Stores {
    fn page_of(&mut self, bytes: Bytes) -> Result<Page> {
        self.read_bytes += bytes.len();
        Page::read(bytes.0).ok_or_else(damaged)
    }
}

struct Bag {
    last: Page,
    /// Sorted by their upper bounds, which are exclusive.
    #[expect(clippy::vec_box, reason = "an insertion moves all later ones")]
    earlier: Vec<Box<(Vec<u8>, Page)>>,
    /// The index of the earlier page that was used last.
    recent: usize,
}

impl Bag {
    fn load(stores: &mut Stores, key: &[u8]) -> Result<Self> {
        let last =
            stores.lasts.get(key)?.map_or_else(|| Ok(Page::default()), |bytes| stores.page_of(bytes))?;
        Ok(Self { last, earlier: Vec::new(), recent: 0 })
    }

    /// Returns the index of the first cached page that ends behind a member.
    fn index_behind(&self, member: &[u8]) -> usize {
        self.earlier.partition_point(|cached| compare(&cached.0, member).is_le())
    }

    /// Returns the page to which a member belongs, with its upper bound.
    fn page(
        &mut self,
        stores: &mut Stores,
        key: &[u8],
        member: &[u8],
    ) -> Result<(Option<&Vec<u8>>, &mut Page)> {
        if compare(&self.last.lower, member).is_le() {
            return Ok((None, &mut self.last));
        }
        let has_member = |(upper, page): &(Vec<u8>, Page)| {
            compare(&page.lower, member).is_le() && compare(upper, member).is_gt()
        };
        if !self.earlier.get(self.recent).is_some_and(|cached| has_member(cached)) {
            self.recent = self.index_behind(member);
            if !self.earlier.get(self.recent).is_some_and(|cached| has_member(cached)) {
                let stored = stores
                    .pages
                    .range([key, member, &[0]].concat(), [key, &self.last.lower, &[0]].concat())?;
                let (name, bytes) = stored.expecting(1).next().ok_or_else(damaged)??;
                let page = stores.page_of(bytes)?;
                self.earlier.insert(self.recent, Box::new((name[key.len()..].to_vec(), page)));
            }
        }
        let (upper, page) = &mut *self.earlier[self.recent];
        Ok((Some(upper), page))
    }
}

impl Bags {
    pub fn open(name: &str) -> Result<Self> {
        Self::open_format(name, 0)
    }

    pub(crate) fn open_format(name: &str, format: u32) -> Result<Self> {
        let open = |name: &str| State::open_format(name, Format::new(format));
        let stores = Stores { pages: open(&format!("{name}.pages"))?, lasts: open(name)?, read_bytes: 0 };
        Ok(Self { stores, cached: Map::default(), scratch: Vec::new() })
    }

    /// Returns the bytes that it has read since the last flush.
    pub(crate) fn read_bytes(&self) -> usize {
        self.stores.read_bytes
    }

    /// Forgets the changes since the last flush.
    pub(crate) fn discard(&mut self) {
        self.cached.clear();
        self.stores.read_bytes = 0;
    }

    pub fn prefetch<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) -> Result<()> {
        self.stores.lasts.prefetch_keys(keys)
    }

    /// Returns the first entry from a member on.
    pub fn first<T>(&mut self, key: &[u8], from: &[u8], read: impl Fn(Entry<'_>) -> T) -> Result<Option<T>> {
        let mut found = None;
        self.walk(key, from, |entry| {
            found = Some(read(*entry));
            Ok(false)
        })?;
        Ok(found)
    }

    pub fn get(&mut self, key: &[u8], member: &[u8]) -> Result<Option<Entry<'_>>> {
        let bag = entry(&mut self.cached, key, || Bag::load(&mut self.stores, key))?;
        let (_, page) = bag.page(&mut self.stores, key, member)?;
        Ok(page.search(member).ok().and_then(|index| page.get(index)))
    }

    /// Inserts an entry, or adds its count to that of its member. Returns the count before.
    pub fn add(&mut self, key: &[u8], new: Entry<'_>) -> Result<i64> {
        let bag = entry(&mut self.cached, key, || Bag::load(&mut self.stores, key))?;
        let (_, page) = bag.page(&mut self.stores, key, new.member)?;
        let found = page.search(new.member);
        let old = found.ok().and_then(|index| page.get(index)).unwrap_or(Entry { count: 0, ..new });
        let before = old.count;
        let count = before.checked_add(new.count).ok_or_else(too_many)?;
        if count < 0 {
            return Err(damaged());
        }
        Entry { count, ..old }.write(&mut self.scratch);
        page.set(found, &self.scratch);
        if let Err(index) = found
            && page.is_too_large()
        {
            let parts = page.cuts(index).map(|cut| page.split(cut).map(|part| (page.lower.clone(), part)));
            for part in parts.into_iter().flatten() {
                bag.earlier.insert(bag.index_behind(&part.0), Box::new(part));
            }
        }
        Ok(before)
    }

    /// Visits the entries from a member on, while `visit` returns true. It may change their counts and marks. Returns true if
    /// it has reached the end.
    pub fn walk(
        &mut self,
        key: &[u8],
        from: &[u8],
        mut visit: impl FnMut(&mut Entry<'_>) -> Result<bool>,
    ) -> Result<bool> {
        let bag = entry(&mut self.cached, key, || Bag::load(&mut self.stores, key))?;
        let mut next: Option<Vec<u8>> = None;
        loop {
            let (upper, page) = bag.page(&mut self.stores, key, next.as_deref().unwrap_or(from))?;
            let is_whole = from.is_empty() || next.is_some();
            let (Ok(first) | Err(first)) = if is_whole { Ok(0) } else { page.search(from) };
            if !page.walk(first, &mut self.scratch, &mut visit)? {
                return Ok(false);
            }
            let Some(upper) = upper else { return Ok(true) };
            next = Some(upper.clone());
        }
    }

    /// Stores the changes. Returns the change in the number of bags.
    pub fn flush(&mut self) -> Result<i64> {
        let mut removed = Vec::new();
        // All scans come before the writes, which would slow them down.
        for (key, bag) in &mut self.cached {
            let empty = bag
                .earlier
                .extract_if(.., |cached| cached.1.is_empty())
                .map(|cached| *cached)
                .collect::<Vec<_>>();
            for (upper, page) in empty.into_iter().rev() {
                let (_, next) = bag.page(&mut self.stores, key, &upper)?;
                next.lower = page.lower;
                next.is_changed = true;
                removed.extend(page.is_stored.then(|| [&key[..], &upper].concat()));
            }
        }
        removed.into_iter().try_for_each(|name| self.stores.pages.delete(name))?;
        self.stores.read_bytes = 0;
        let mut added = 0;
        for (key, Bag { last, earlier, .. }) in self.cached.drain(..) {
            for (upper, page) in earlier.iter().map(Box::as_ref).filter(|(_, page)| page.is_changed) {
                self.stores.pages.put([&key[..], upper].concat(), Bytes(page.to_bytes()))?;
            }
            let exists = !last.is_empty() || !last.lower.is_empty();
            added += i64::from(exists) - i64::from(last.is_stored);
            if exists && last.is_changed {
                self.stores.lasts.put(key, Bytes(last.to_bytes()))?;
            } else if !exists && last.is_stored {
                self.stores.lasts.delete(key)?;
            }
        }
        Ok(added)
    }
}
