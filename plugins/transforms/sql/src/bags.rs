//! For each key, a sorted multiset of any size: the rows of a join's key, or the values of a group.
//!
//! A bag consists of pages. Its last one is stored under the bag's key, so a small bag needs no scan, and is read together with
//! those of the next records. Each other page is stored under that key and the page's upper bound. No key may begin another one.
//!
//! Changes stay here until the end of the call. Until then pages are only split, so a range that is not cached is as it is stored.

mod page;

use millstream_sdk::prelude::*;
use millstream_sdk::state::Bytes;

pub(crate) use self::page::Entry;
use self::page::Page;
use crate::rows::{Map, compare, entry, malformed};
use crate::totals::too_many;

pub(crate) struct Bags {
    lasts: State<Bytes>,
    pages: State<Bytes>,
    cached: Map<Bag>,
    scratch: Vec<u8>,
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
    fn load(lasts: &State<Bytes>, key: &[u8]) -> Result<Self> {
        let last = lasts.get(key)?.map_or_else(|| Some(Page::default()), |bytes| Page::read(bytes.0));
        Ok(Self { last: last.ok_or_else(malformed)?, earlier: Vec::new(), recent: 0 })
    }

    /// Returns the index of the first cached page that ends behind a member.
    fn index_behind(&self, member: &[u8]) -> usize {
        self.earlier.partition_point(|cached| compare(&cached.0, member).is_le())
    }

    /// Returns the page to which a member belongs, with its upper bound.
    fn page(
        &mut self,
        pages: &State<Bytes>,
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
                let stored =
                    pages.range([key, member, &[0]].concat(), [key, &self.last.lower, &[0]].concat())?;
                let (name, bytes) = stored.expecting(1).next().ok_or_else(malformed)??;
                let page = Page::read(bytes.0).ok_or_else(malformed)?;
                self.earlier.insert(self.recent, Box::new((name[key.len()..].to_vec(), page)));
            }
        }
        let (upper, page) = &mut *self.earlier[self.recent];
        Ok((Some(upper), page))
    }
}

impl Bags {
    pub(crate) fn open(name: &str) -> Result<Self> {
        let pages = State::open(&format!("{name}.pages"))?;
        Ok(Self { lasts: State::open(name)?, pages, cached: Map::default(), scratch: Vec::new() })
    }

    pub(crate) fn prefetch<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) -> Result<()> {
        self.lasts.prefetch_keys(keys)
    }

    /// Returns the first entry from a member on.
    pub(crate) fn first<T>(
        &mut self,
        key: &[u8],
        from: &[u8],
        read: impl Fn(Entry<'_>) -> T,
    ) -> Result<Option<T>> {
        let mut found = None;
        self.walk(key, from, |entry| {
            found = Some(read(*entry));
            Ok(false)
        })?;
        Ok(found)
    }

    pub(crate) fn get(&mut self, key: &[u8], member: &[u8]) -> Result<Option<Entry<'_>>> {
        let bag = entry(&mut self.cached, key, || Bag::load(&self.lasts, key))?;
        let (_, page) = bag.page(&self.pages, key, member)?;
        Ok(page.search(member).ok().and_then(|index| page.get(index)))
    }

    /// Inserts an entry, or adds its count to that of its member. Returns the count before.
    pub(crate) fn add(&mut self, key: &[u8], new: Entry<'_>) -> Result<i64> {
        let bag = entry(&mut self.cached, key, || Bag::load(&self.lasts, key))?;
        let (_, page) = bag.page(&self.pages, key, new.member)?;
        let found = page.search(new.member);
        let old = found.ok().and_then(|index| page.get(index)).unwrap_or(Entry { count: 0, ..new });
        let before = old.count;
        let count = before.checked_add(new.count).ok_or_else(too_many)?;
        if count < 0 {
            return Err(malformed());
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
    pub(crate) fn walk(
        &mut self,
        key: &[u8],
        from: &[u8],
        mut visit: impl FnMut(&mut Entry<'_>) -> Result<bool>,
    ) -> Result<bool> {
        let bag = entry(&mut self.cached, key, || Bag::load(&self.lasts, key))?;
        let mut next: Option<Vec<u8>> = None;
        loop {
            let (upper, page) = bag.page(&self.pages, key, next.as_deref().unwrap_or(from))?;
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
    pub(crate) fn flush(&mut self) -> Result<i64> {
        let mut removed = Vec::new();
        // All scans come before the writes, which would slow them down.
        for (key, bag) in &mut self.cached {
            let empty = bag
                .earlier
                .extract_if(.., |cached| cached.1.is_empty())
                .map(|cached| *cached)
                .collect::<Vec<_>>();
            for (upper, page) in empty.into_iter().rev() {
                let (_, next) = bag.page(&self.pages, key, &upper)?;
                next.lower = page.lower;
                next.is_changed = true;
                removed.extend(page.is_stored.then(|| [&key[..], &upper].concat()));
            }
        }
        removed.into_iter().try_for_each(|name| self.pages.delete(name))?;
        let mut added = 0;
        for (key, Bag { last, earlier, .. }) in self.cached.drain(..) {
            for (upper, page) in earlier.iter().map(Box::as_ref).filter(|(_, page)| page.is_changed) {
                self.pages.put([&key[..], upper].concat(), Bytes(page.to_bytes()))?;
            }
            let exists = !last.is_empty() || !last.lower.is_empty();
            added += i64::from(exists) - i64::from(last.is_stored);
            if exists && last.is_changed {
                self.lasts.put(key, Bytes(last.to_bytes()))?;
            } else if !exists && last.is_stored {
                self.lasts.delete(key)?;
            }
        }
        Ok(added)
    }
}
