//! Examines the beginning of a file: how its lines end, and which of them is the header line.

use std::borrow::Cow;

use crate::{SEPARATORS, fields, first_line};

/// Bytes at the beginning of a file that are examined.
pub const HEAD_BYTES: u32 = 256 * 1024;
/// Lines that are examined.
pub const HEAD_LINES: usize = 64;
/// The longest header line. Each record gets a copy of it.
const HEADER_BYTES_MAX: usize = 16 * 1024;
/// Most lines above the header line that are as wide as a row.
const WIDE_TITLES_MAX: usize = 8;

/// The properties of all lines of a file, read from its beginning.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Head {
    /// True if lines end with a carriage return alone.
    pub ends_at_returns: bool,
    /// The number, from 0, and the text of the line that looks like the header line of a table. If the next lines could
    /// be the header line as well, the text has them all, with line feeds between them.
    pub header: Option<(usize, Vec<u8>)>,
    /// The number of the first line that has as many fields as the rows of a table.
    pub first_line: Option<usize>,
}

impl Head {
    /// Examines the first [`HEAD_BYTES`] of a file, or all of a shorter one.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        let is_complete = bytes.len() < HEAD_BYTES as usize;
        let bytes = &bytes[..bytes.len().min(HEAD_BYTES as usize)];
        let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
        let ends_at_returns = ends_at_returns(bytes, is_complete);
        let lines = lines(bytes, ends_at_returns, is_complete).take(HEAD_LINES);
        let lines: Vec<_> = lines.map(|(line, _)| line.strip_suffix(b"\r").unwrap_or(line)).collect();
        let texts: Vec<_> = lines.iter().map(|line| String::from_utf8_lossy(line)).collect();
        let tables = SEPARATORS.into_iter().rev().filter_map(|separator| Table::of(&texts, separator));
        let table = tables.max_by_key(|table| (table.rows, table.width));
        let first_line = table.as_ref().and_then(Table::first_line);
        let header = table.and_then(|table| {
            let at = table.header()?;
            Some((at, lines[at..=table.last_with_names(at)].join(&b'\n')))
        });
        Self {
            ends_at_returns,
            first_line,
            header: header.filter(|(_, text)| text.len() <= HEADER_BYTES_MAX),
        }
    }
}

/// Returns each line with the text after it.
fn lines(bytes: &[u8], at_returns: bool, is_complete: bool) -> impl Iterator<Item = (&[u8], &[u8])> {
    let first = first_line(bytes, at_returns, is_complete);
    std::iter::successors(first, move |(_, rest)| first_line(rest, at_returns, is_complete))
}

/// True if there are several lines, and a carriage return alone is between each two.
fn ends_at_returns(bytes: &[u8], is_complete: bool) -> bool {
    let bytes = bytes.trim_ascii_end();
    let before_others = lines(bytes, true, is_complete).filter(|(_, rest)| !rest.is_empty());
    let mut ends = before_others.map(|(_, rest)| bytes[bytes.len() - rest.len() - 1]).peekable();
    ends.peek().is_some() && ends.all(|end| end == b'\r')
}

/// The first lines, split at one separator.
struct Table<'a> {
    lines: Vec<Vec<Cow<'a, str>>>,
    /// The most frequent number of fields.
    width: usize,
    /// The number of lines that have this width.
    rows: usize,
}

impl<'a> Table<'a> {
    /// Returns `None` if most lines have no separator, or if they have different numbers of fields.
    fn of(lines: &'a [Cow<'a, str>], separator: char) -> Option<Self> {
        let lines: Vec<_> = lines.iter().map(|line| fields(line, separator).unwrap_or_default()).collect();
        let widths: Vec<usize> = lines.iter().filter(|line| used(line) > 0).map(Vec::len).collect();
        let count = |width: usize| widths.iter().filter(|other| **other == width).count();
        let width = widths.iter().copied().filter(|width| *width > 1).max_by_key(|width| count(*width))?;
        let below_titles = widths.iter().skip_while(|other| **other != width).count();
        (2 * count(width) >= below_titles).then(|| Self { width, rows: count(width), lines })
    }

    /// Leaves out titles that a spreadsheet has filled up with empty fields.
    fn first_line(&self) -> Option<usize> {
        self.lines.iter().position(|line| line.len() == self.width && used(line) > 1)
    }

    /// Returns the number of the header line.
    fn header(&self) -> Option<usize> {
        let Self { lines, width, .. } = self;
        let columns = lines.iter().filter(|line| line.len() == *width).map(|line| used(line)).max()?;
        let wide: Vec<usize> = (0..lines.len()).filter(|at| 2 * used(&lines[*at]) > columns).collect();
        // A title can be as wide as a row. Then it is set off from the header, by an empty line or as a sentence.
        for (before, pair) in wide.windows(2).enumerate().take(WIDE_TITLES_MAX + 1).skip(1) {
            let (title, header, row) = (&lines[wide[before - 1]], &lines[pair[0]], &lines[pair[1]]);
            // Two full lines of a wider table are its header line and a row.
            let is_full = |at: &&usize| used(&lines[**at]) == columns && !is_sentence(&lines[**at]);
            let has_rows = columns > 2 && wide[..before].iter().filter(is_full).count() > 1;
            if has_rows || (title.len() == *width && has_number(title)) {
                break;
            }
            let is_set_off = used(&lines[pair[0] - 1]) == 0
                || (is_sentence(title) && !is_sentence(header))
                || (title.len() < *width && header.len() == *width && title[0].starts_with('#'));
            let names_number =
                header.iter().zip(row).any(|(name, field)| is_number(field) && !is_missing(name));
            if is_set_off && has_names(header) && names_number {
                return Some(pair[0]);
            }
        }
        // A header line may have a name like 2024.
        let names_numbers = |at: usize| {
            let columns = lines[at].iter().zip(lines.get(at + 1).into_iter().flatten());
            columns.filter(|(name, field)| name.starts_with(char::is_alphabetic) && is_number(field)).count()
                > 1
        };
        wide.first().copied().filter(|at| has_names(&lines[*at]) || names_numbers(*at))
    }

    /// Returns the last line above the first row with a number, if all lines from `first` to it have names, and if it has one
    /// above a number. Otherwise returns `first`. Only the reader knows which of these lines is a title, or a row of units.
    fn last_with_names(&self, first: usize) -> usize {
        let names =
            self.lines[first..].iter().take(WIDE_TITLES_MAX).take_while(|line| has_names(line)).count();
        let last = first + names.saturating_sub(1);
        let columns = self.lines[last].iter().zip(self.lines.get(last + 1).into_iter().flatten());
        let mut above_numbers = columns.filter(|(_, field)| is_number(field));
        if above_numbers.any(|(name, _)| name.contains(char::is_alphabetic)) { last } else { first }
    }
}

/// Returns the number of fields without the empty ones at the end.
pub fn used(line: &[Cow<'_, str>]) -> usize {
    line.iter().rposition(|field| !field.trim().is_empty()).map_or(0, |last| last + 1)
}

pub fn is_number(field: &str) -> bool {
    field.contains(char::is_numeric) && !field.contains(char::is_alphabetic)
}

/// True for the usual ways to write that a row has no number.
fn is_missing(field: &str) -> bool {
    let words = ["", "-", "?", "n/a", "#n/a", "na", "nan", "none", "null", "unknown"];
    words.iter().any(|word| field.trim().eq_ignore_ascii_case(word))
}

fn has_number(line: &[Cow<'_, str>]) -> bool {
    line.iter().any(|field| is_number(field))
}

/// True if a space follows each separator.
fn is_sentence(line: &[Cow<'_, str>]) -> bool {
    line[..used(line)].iter().skip(1).all(|field| field.starts_with(' '))
}

/// True if no field looks like data: a number, a time, an address, or a part of JSON.
fn has_names(line: &[Cow<'_, str>]) -> bool {
    let has_time =
        |field: &str| field.as_bytes().windows(2).any(|pair| pair[0].is_ascii_digit() && pair[1] == b':');
    let is_data = |field: &str| field.contains(['"', '@', '=', '{']) || has_time(field);
    let named = line.iter().filter(|field| field.contains(char::is_alphabetic)).count();
    named > 1 && !has_number(line) && !line.iter().any(|field| is_data(field))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(text: &str, expect: Option<(usize, &str)>) {
        let expect = expect.map(|(at, line)| (at, line.as_bytes().to_vec()));
        assert_eq!(Head::of(text.as_bytes()).header, expect, "{text:?}");
    }

    #[test]
    fn the_header_line_is_found_below_titles() {
        check("\u{feff}lon,lat\r\n1,2\r\n", Some((0, "lon,lat")));
        check("lon,lat", Some((0, "lon,lat")));
        check("name;price\n\"a\nb\";1,5\nc;2,5\n", Some((0, "name;price")));
        check("name,city\n\nAl,Rome\nBo,Oslo\n", Some((0, "name,city")));
        check("lat,lon\nnorth,east\n1,2\n", Some((0, "lat,lon\nnorth,east")));
        check("Report,March\nlon,lat\n1,2\n", Some((0, "Report,March\nlon,lat")));
        check("lon,lat,2024\n1,2,3\n", Some((0, "lon,lat,2024")));
        check("a,b\n1,2,\n3,4,\n", Some((0, "a,b")));
        check("a,b\n1,2\n\nc,d\n3,4\n", Some((0, "a,b")));
        check("Stations, March\n\nLat , LON ,\n35.01,135.77,\n34.69,135.80,\n", Some((2, "Lat , LON ,")));
        check("Stations, March\nlat,lon\n1,2\n", Some((1, "lat,lon")));
        check("Report\n# of 2020\nsep=,\nSource: us\na,b\nx,y\n", Some((4, "a,b")));
        check("Report,,,\n,,,\nPlace,Values,,\na,b,c,d\n1,2,3,4\n", Some((3, "a,b,c,d")));
        check("Exported,2020-02-26\nSource,us\n\na,b,c\n1,2,3\n4,5,6\n", Some((3, "a,b,c")));
    }

    #[test]
    fn rows_above_a_blank_line_are_not_titles() {
        check("name,age\nAl,n/a\n\nBo,n/a\nCy,3\n", Some((0, "name,age")));
        check("name,city,age\nAl,Rome,\n\nBo,Oslo,\nCy,Bern,3\n", Some((0, "name,city,age")));
        check("name,city,size\nAl,Rome,S\n\nBo,Oslo,M\nCy,Bern,38\n", Some((0, "name,city,size")));
    }

    #[test]
    fn other_files_have_no_header_line() {
        for text in [
            "",
            "\n\n",
            "one\ntwo\n",
            "kyoto,5\nnara,n/a\n",
            "eve,eve@example.com\n",
            "{\"a\":true,\"b\":false}\n",
            "Dec 26 04:00:01 started, all is well\n",
            "hello, world\none\ntwo\nthree\n",
        ] {
            check(text, None);
        }
    }

    #[test]
    fn lines_end_with_carriage_returns_only_if_line_feeds_do_not_end_them() {
        for text in ["a,b\r1,2\r", "a,b\r1,2\r\n", "a,b\r\"1\n2\",3\r4,5", "a,b\r1,\"2\n3\"\r"] {
            let expect =
                Head { ends_at_returns: true, first_line: Some(0), header: Some((0, b"a,b".to_vec())) };
            assert_eq!(Head::of(text.as_bytes()), expect, "{text:?}");
        }
        for text in ["a,b\r", "a,b\r\n", "a,b\r\n1,2\r\n", "10%\r20%\ndone\n", "a\n10%\r20%", "\"a\rb\",c"] {
            assert!(!Head::of(text.as_bytes()).ends_at_returns, "{text:?}");
        }
    }
}
