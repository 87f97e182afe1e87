//! Reads the rows of a CSV file. Each gets the file's header line, because it may go to another partition than that line.

use std::io::{self, Read};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use millstream_csv::{HEAD_BYTES, Head, Header, first_line};

/// Returns true if a file's name says that it is a table.
pub(crate) fn has_extension(file: &Path) -> bool {
    file.extension().is_some_and(|found| ["csv", "tsv"].iter().any(|known| found.eq_ignore_ascii_case(known)))
}

/// A row among the bytes of a chunk.
pub(super) struct Row {
    pub(super) place: Range<usize>,
    pub(super) header: Option<Arc<[u8]>>,
    /// True above the header line.
    pub(super) is_title: bool,
}

/// Splits a file into rows, from its beginning on.
pub(super) struct Rows {
    ends_at_returns: bool,
    header: Option<Header>,
    /// The text of `header`, which the rows share.
    shared: Option<Arc<[u8]>>,
    titles_left: usize,
}

impl Rows {
    /// Reads and examines the beginning of the file, and returns these bytes too.
    pub(super) fn start(source: &mut dyn Read) -> io::Result<(Self, Vec<u8>)> {
        let mut bytes = Vec::new();
        source.take(HEAD_BYTES.into()).read_to_end(&mut bytes)?;
        let Head { ends_at_returns, header, .. } = Head::of(&bytes);
        let (titles_left, text) = header.unzip();
        let (shared, header) = (text.as_deref().map(Arc::from), text.map(Header::new));
        Ok((Self { ends_at_returns, header, shared, titles_left: titles_left.unwrap_or(0) }, bytes))
    }

    /// Returns the rows that end in `bytes`, and the number of bytes that they take.
    pub(super) fn split(&mut self, bytes: &[u8], is_last: bool) -> (Vec<Row>, usize) {
        let (mut rows, mut start) = (Vec::new(), 0);
        while let Some((line, rest)) = first_line(&bytes[start..], self.ends_at_returns, is_last) {
            let line = line.strip_suffix(b"\r").unwrap_or(line);
            let is_title = self.titles_left > 0;
            self.titles_left = self.titles_left.saturating_sub(1);
            if self.header.as_mut().is_some_and(|header| header.follow(line)) {
                self.shared = Some(line.into());
            }
            rows.push(Row { place: start..start + line.len(), header: self.shared.clone(), is_title });
            start = bytes.len() - rest.len();
        }
        (rows, start)
    }
}
