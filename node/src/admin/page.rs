//! Searches and pages the lists of topics and groups.

use super::{Refused, bad_request};

const LIMIT_DEFAULT: usize = 50;
/// Each row of a page costs queries to brokers.
const LIMIT_MAX: usize = 500;
/// Each word is compared with each name.
const SEARCH_BYTES_MAX: usize = 300;

/// The part of a list that a client asks for.
pub(super) struct Page {
    /// In lower case.
    words: Vec<String>,
    offset: usize,
    limit: usize,
}

impl Page {
    pub(super) fn new(
        search: Option<&str>,
        offset: Option<usize>,
        limit: Option<usize>,
    ) -> Result<Self, Refused> {
        let limit = limit.unwrap_or(LIMIT_DEFAULT);
        if !(1..=LIMIT_MAX).contains(&limit) {
            let why = format!("limit must be from 1 to {LIMIT_MAX}: ask for further pages with offset");
            return Err(bad_request(why));
        }
        let search = search.unwrap_or_default();
        if search.len() > SEARCH_BYTES_MAX {
            let why = format!("search has more than {SEARCH_BYTES_MAX} bytes: search for a part of the name");
            return Err(bad_request(why));
        }
        let words = search.split_whitespace().map(str::to_lowercase).collect();
        Ok(Self { words, offset: offset.unwrap_or(0), limit })
    }

    /// Returns true if the name contains each word of the search.
    pub(super) fn matches(&self, name: &str) -> bool {
        if self.words.is_empty() {
            return true;
        }
        let name = name.to_lowercase();
        self.words.iter().all(|word| name.contains(word))
    }

    /// Returns the rows of this page.
    pub(super) fn of<T>(&self, rows: Vec<T>) -> Vec<T> {
        rows.into_iter().skip(self.offset).take(self.limit).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_needs_each_word_in_any_case() {
        let page = Page::new(Some(" ORDERS  ä"), None, None).unwrap();
        assert!(page.matches("Ärger.orders"));
        assert!(!page.matches("orders"));
    }

    #[test]
    fn a_page_beyond_the_end_is_empty() {
        let rows = |offset| Page::new(None, Some(offset), Some(2)).unwrap().of(vec![1, 2, 3]);
        assert_eq!([rows(0), rows(2), rows(usize::MAX)], [vec![1, 2], vec![3], vec![]]);
        assert!(Page::new(None, None, Some(0)).is_err());
        assert!(Page::new(None, None, Some(LIMIT_MAX + 1)).is_err());
    }
}
