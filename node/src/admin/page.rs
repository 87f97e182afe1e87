//! Searches, sorts and pages the lists of topics and groups.

use super::{Refused, bad_request, unprocessable};

const LIMIT_DEFAULT: usize = 50;
/// Each row of a page costs queries to brokers.
pub(super) const LIMIT_MAX: usize = 500;
/// Each word is compared with each name.
const SEARCH_BYTES_MAX: usize = 300;

/// The value of a row in the field by which its list is sorted.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SortValue {
    Count(u64),
    Number(i64),
    Text(String),
}

/// Refuses an order for which the node would have to measure more than `max` rows. `rows` is their name, in the plural.
pub(super) fn check_sortable(count: usize, max: usize, rows: &str) -> Result<(), Refused> {
    if count > max {
        let why =
            format!("can't sort {count} {rows} by this field: narrow the list to at most {max} with search");
        return Err(unprocessable(why));
    }
    Ok(())
}

/// The part of a list that a client asks for.
pub(super) struct Page {
    /// In lower case.
    words: Vec<String>,
    offset: usize,
    limit: usize,
    is_descending: bool,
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
        Ok(Self { words, offset: offset.unwrap_or(0), limit, is_descending: false })
    }

    pub(super) fn descending(self, is_descending: bool) -> Self {
        Self { is_descending, ..self }
    }

    /// Returns true if the name contains each word of the search.
    pub(super) fn matches(&self, name: &str) -> bool {
        if self.words.is_empty() {
            return true;
        }
        let name = name.to_lowercase();
        self.words.iter().all(|word| name.contains(word))
    }

    /// Returns the rows of this page, from all rows in ascending order.
    pub(super) fn of<T>(&self, mut rows: Vec<T>) -> Vec<T> {
        if self.is_descending {
            rows.reverse();
        }
        rows.into_iter().skip(self.offset).take(self.limit).collect()
    }

    /// Sorts all rows, and returns those of this page.
    pub(super) fn sorted_by<T>(&self, rows: Vec<T>, value_of: impl Fn(&T) -> Option<SortValue>) -> Vec<T> {
        let indexes = self.sorted_indexes(rows.iter().map(value_of).collect());
        let mut rows: Vec<Option<T>> = rows.into_iter().map(Some).collect();
        indexes.into_iter().filter_map(|index| rows[index].take()).collect()
    }

    /// Unknown values come last in both directions. Equal rows keep their order, so that no row is on two pages.
    fn sorted_indexes(&self, values: Vec<Option<SortValue>>) -> Vec<usize> {
        let mut indexes: Vec<usize> = (0..values.len()).collect();
        indexes.sort_by(|&a, &b| match (&values[a], &values[b]) {
            (Some(a), Some(b)) if self.is_descending => b.cmp(a),
            (Some(a), Some(b)) => a.cmp(b),
            (a, b) => a.is_none().cmp(&b.is_none()),
        });
        indexes.into_iter().skip(self.offset).take(self.limit).collect()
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
    fn all_rows_are_sorted_before_the_page_is_cut() {
        let names = |offset, is_descending| -> String {
            let rows = vec![('a', None), ('b', Some(10)), ('c', Some(9)), ('d', Some(10))];
            let page = Page::new(None, Some(offset), Some(2)).unwrap().descending(is_descending);
            page.sorted_by(rows, |row| row.1.map(SortValue::Number)).iter().map(|row| row.0).collect()
        };
        assert_eq!([names(0, false), names(2, false)], ["cb", "da"]);
        assert_eq!([names(0, true), names(2, true)], ["bd", "ca"]);
    }

    #[test]
    fn too_many_rows_are_not_measured_for_an_order() {
        assert!(check_sortable(100, 100, "topics").is_ok());
        let Refused(status, why) = check_sortable(101, 100, "topics").unwrap_err();
        assert_eq!(status.as_u16(), 422);
        assert_eq!(why, "can't sort 101 topics by this field: narrow the list to at most 100 with search");
    }

    #[test]
    fn a_page_beyond_the_end_is_empty() {
        let rows = |offset| Page::new(None, Some(offset), Some(2)).unwrap().of(vec![1, 2, 3]);
        assert_eq!([rows(0), rows(2), rows(usize::MAX)], [vec![1, 2], vec![3], vec![]]);
        assert!(Page::new(None, None, Some(0)).is_err());
        assert!(Page::new(None, None, Some(LIMIT_MAX + 1)).is_err());
    }
}
