//! Collects an iterator into a `BTreeMap` or a `BTreeSet` with less machine code than `collect` needs.

pub trait Gather: Iterator + Sized {
    /// Inserts the items one by one. `collect` sorts them first, and each place that calls it gets its own copy of the
    /// sort: about 10 kB. That only pays for thousands of items.
    fn gather<C: Default + Extend<Self::Item>>(self) -> C {
        let mut collection = C::default();
        collection.extend(self);
        collection
    }
}

impl<I: Iterator> Gather for I {}
