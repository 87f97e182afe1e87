//! Follows all readings of a path at once, so that each value is visited only once.

/// Each of these may end a name, or be a part of it.
const SEPARATORS: [char; 2] = ['.', '/'];

/// The parts of a [path](crate::FieldPath) that remain at one value.
#[derive(Clone, Debug, Default)]
pub struct Ways<'p>(Vec<Way<'p>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Way<'p> {
    rest: &'p str,
    /// True in the elements of an array that the path has not numbered. Its next number is no index there.
    is_spread: bool,
}

impl<'p> Ways<'p> {
    /// Calls `follow` with the ways that a path has at the top of a value.
    pub fn of<T>(path: &str, follow: impl FnOnce(&Ways<'_>) -> T) -> T {
        let pointer = path.strip_prefix('/');
        let unescaped = pointer.filter(|pointer| pointer.contains('~')).map(unescape);
        follow(&Ways::new([Some(path), pointer, unescaped.as_deref()].into_iter().flatten().map(Way::new)))
    }

    fn new(ways: impl Iterator<Item = Way<'p>>) -> Self {
        let mut ways: Vec<_> = ways.collect();
        ways.sort_unstable();
        ways.dedup_by_key(|way| way.rest);
        Self(ways)
    }

    /// Returns true if a path can only be the name of one field.
    #[must_use]
    pub fn is_one_name(path: &str) -> bool {
        !path.contains(SEPARATORS)
    }

    /// Returns true if the path leads no further.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the names of an object's fields at which the path ends.
    pub fn last_names(&self) -> impl Iterator<Item = &'p str> {
        self.0.iter().map(|way| way.rest)
    }

    /// Returns the names of an object's fields at which the path ends or continues.
    pub fn names(&self) -> impl Iterator<Item = &'p str> {
        self.last_names()
            .flat_map(|rest| rest.match_indices(SEPARATORS).map(|(at, _)| &rest[..at]).chain([rest]))
    }

    /// Returns the ways inside a field of an object.
    #[must_use]
    pub fn in_field(&self, name: &str) -> Self {
        let after = |rest: &'p str| {
            rest.get(name.len()..)?.strip_prefix(SEPARATORS).filter(|_| rest.starts_with(name))
        };
        Self(self.last_names().filter_map(after).map(Way::new).collect())
    }

    /// Returns true if the path ends at an element of an array.
    #[must_use]
    pub fn ends_at(&self, index: usize) -> bool {
        self.0.iter().any(|way| !way.is_spread && way.rest.parse() == Ok(index))
    }

    /// Returns the ways inside an element of an array.
    #[must_use]
    pub fn in_element(&self, index: usize) -> Self {
        let steps =
            self.0.iter().filter(|way| !way.is_spread).filter_map(|way| way.rest.split_once(SEPARATORS));
        let numbered = steps.filter(|(step, _)| step.parse() == Ok(index)).map(|(_, rest)| Way::new(rest));
        Self::new(numbered.chain(self.last_names().map(|rest| Way { rest, is_spread: true })))
    }
}

impl<'p> Way<'p> {
    fn new(rest: &'p str) -> Self {
        Self { rest, is_spread: false }
    }
}

/// Replaces the escapes of a JSON Pointer.
pub(crate) fn unescape(pointer: &str) -> String {
    pointer.replace("~1", "/").replace("~0", "~")
}
