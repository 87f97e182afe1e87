//! A part of a shared string.

use std::ops::Deref;
use std::rc::Rc;

/// A part of a shared string. All strings of a record share one copy of its text.
#[derive(Clone, Debug)]
pub(crate) struct Text {
    whole: Rc<str>,
    start: usize,
    end: usize,
}

impl Text {
    /// Returns `part` without copying it. It must be borrowed from this text.
    pub(crate) fn part(&self, part: &str) -> Self {
        let start = part.as_ptr().addr() - self.whole.as_ptr().addr();
        Self { whole: Rc::clone(&self.whole), start, end: start + part.len() }
    }
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        Self { whole: text.into(), start: 0, end: text.len() }
    }
}

impl Deref for Text {
    type Target = str;

    fn deref(&self) -> &str {
        &self.whole[self.start..self.end]
    }
}

impl PartialEq for Text {
    fn eq(&self, other: &Self) -> bool {
        self.end - self.start == other.end - other.start && **self == **other
    }
}
