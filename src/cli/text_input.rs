//! Reads text files that begin with a byte order mark or are in UTF-16, as Windows programs save them.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Number of bytes of UTF-16 that are decoded at a time.
const READ_BYTES: usize = 64 * 1024;

/// Converts text to UTF-8. It removes the byte order mark, and decodes the text if the mark is that of UTF-16. Other
/// bytes stay as they are.
pub(super) struct Utf8Reader<R> {
    source: R,
    encoding: Encoding,
    /// Bytes that were read but not decoded yet.
    pending: Vec<u8>,
    decoded: io::Cursor<Vec<u8>>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Encoding {
    Unknown,
    /// Also stands for bytes that are not text.
    Utf8,
    Utf16 {
        is_big_endian: bool,
    },
}

const BYTE_ORDER_MARKS: [(&[u8], Encoding); 3] = [
    (b"\xef\xbb\xbf", Encoding::Utf8),
    (b"\xff\xfe", Encoding::Utf16 { is_big_endian: false }),
    (b"\xfe\xff", Encoding::Utf16 { is_big_endian: true }),
];

/// Reads a text file in UTF-8, or in UTF-16 with a byte order mark.
pub(super) fn read_text(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    Utf8Reader::new(File::open(path)?).read_to_end(&mut bytes)?;
    text(bytes).map_err(|reason| io::Error::new(io::ErrorKind::InvalidData, reason))
}

/// Converts the bytes of a file to text. The error names the first line that is not UTF-8.
fn text(bytes: Vec<u8>) -> Result<String, String> {
    if bytes.iter().take(2).any(|&byte| byte == 0) {
        return Err("it looks like UTF-16 without a byte order mark: save it as UTF-8".to_owned());
    }
    String::from_utf8(bytes).map_err(|error| {
        let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let line = 1 + valid.iter().filter(|&&byte| byte == b'\n').count();
        format!("line {line} is not UTF-8: save the file as UTF-8")
    })
}

/// Reads settings. If they are not in UTF-8, they are in Latin-1, as Java reads such files.
pub(super) fn read_settings(source: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    Utf8Reader::new(source).read_to_end(&mut bytes)?;
    let is_text = bytes.iter().all(|byte| !byte.is_ascii_control() || byte.is_ascii_whitespace());
    match String::from_utf8(bytes) {
        Ok(text) => Ok(text),
        Err(error) if is_text => Ok(error.into_bytes().into_iter().map(char::from).collect()),
        Err(_) => Err(io::Error::new(io::ErrorKind::InvalidData, "it is not text")),
    }
}

impl<R: Read> Utf8Reader<R> {
    pub(super) fn new(source: R) -> Self {
        Self { source, encoding: Encoding::Unknown, pending: Vec::new(), decoded: io::Cursor::default() }
    }

    /// Reads the byte order mark. Without one, it reads only the first byte, so that it does not wait for more input
    /// from a terminal.
    fn detect(&mut self) -> io::Result<()> {
        while self.encoding == Encoding::Unknown {
            let mut byte = [0];
            let is_end = self.source.read(&mut byte)? == 0;
            self.pending.extend(if is_end { &[][..] } else { &byte });
            if let Some((_, encoding)) = BYTE_ORDER_MARKS.iter().find(|(mark, _)| *mark == self.pending) {
                self.encoding = *encoding;
                self.pending.clear();
            } else if is_end || !BYTE_ORDER_MARKS.iter().any(|(mark, _)| mark.starts_with(&self.pending)) {
                self.encoding = Encoding::Utf8;
                self.decoded = io::Cursor::new(std::mem::take(&mut self.pending));
            }
        }
        Ok(())
    }

    /// Decodes the next bytes. Returns false at the end of the input.
    fn decode(&mut self, is_big_endian: bool) -> io::Result<bool> {
        let mut bytes = vec![0; READ_BYTES];
        let read = self.source.read(&mut bytes)?;
        if read == 0 {
            return if self.pending.is_empty() { Ok(false) } else { Err(not_utf16()) };
        }
        self.pending.extend_from_slice(&bytes[..read]);
        let unit = if is_big_endian { u16::from_be_bytes } else { u16::from_le_bytes };
        let (pairs, _) = self.pending.as_chunks::<2>();
        let mut units: Vec<u16> = pairs.iter().map(|pair| unit(*pair)).collect();
        // The first half of a surrogate pair stays pending until the second half is read.
        if units.last().is_some_and(|unit| (0xd800..0xdc00).contains(unit)) {
            units.pop();
        }
        self.pending.drain(..units.len() * 2);
        let text: Result<String, _> = char::decode_utf16(units).collect();
        self.decoded = io::Cursor::new(text.map_err(|_| not_utf16())?.into_bytes());
        Ok(true)
    }
}

fn not_utf16() -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        "it begins like UTF-16, but is not valid UTF-16: save it as UTF-8",
    )
}

impl<R: Read> Read for Utf8Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.decoded.read(buffer)?;
            if read > 0 || buffer.is_empty() {
                return Ok(read);
            }
            match self.encoding {
                Encoding::Unknown => self.detect()?,
                Encoding::Utf8 => return self.source.read(buffer),
                Encoding::Utf16 { is_big_endian } => {
                    if !self.decode(is_big_endian)? {
                        return Ok(0);
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns one byte for each read.
    struct Trickle<'a>(&'a [u8]);

    impl Read for Trickle<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            let length = buffer.len().min(1);
            self.0.read(&mut buffer[..length])
        }
    }

    #[track_caller]
    fn check(bytes: &[u8], expect: Option<&[u8]>) {
        let read = |mut source: Box<dyn Read + '_>| {
            let mut found = Vec::new();
            source.read_to_end(&mut found).ok().map(|_| found)
        };
        assert_eq!(read(Box::new(Utf8Reader::new(bytes))).as_deref(), expect);
        assert_eq!(read(Box::new(Utf8Reader::new(Trickle(bytes)))).as_deref(), expect, "byte by byte");
    }

    #[test]
    fn text_with_a_byte_order_mark_becomes_utf8() {
        let text = "error: disk full\r\nok, \u{e9}\u{1f980}\r\n";
        let utf16 = |mark: u16, bytes: fn(u16) -> [u8; 2]| {
            std::iter::once(mark).chain(text.encode_utf16()).flat_map(bytes).collect::<Vec<u8>>()
        };
        check(text.as_bytes(), Some(text.as_bytes()));
        check(format!("\u{feff}{text}").as_bytes(), Some(text.as_bytes()));
        check(&utf16(0xfeff, u16::to_le_bytes), Some(text.as_bytes()));
        check(&utf16(0xfeff, u16::to_be_bytes), Some(text.as_bytes()));
    }

    #[test]
    fn settings_may_be_in_latin_1() {
        let read = |bytes: &[u8]| read_settings(bytes).map_err(|error| error.to_string());
        assert_eq!(read("# f\u{fc}r alle\na=1\n".as_bytes()).as_deref(), Ok("# f\u{fc}r alle\na=1\n"));
        assert_eq!(read(b"# f\xfcr alle\r\na=1\r\n").as_deref(), Ok("# f\u{fc}r alle\r\na=1\r\n"));
        assert_eq!(read(b"\x30\x82\x0a\x01\x00"), Err("it is not text".to_owned()));
    }

    #[test]
    fn bytes_without_a_byte_order_mark_stay_as_they_are() {
        for bytes in [&b""[..], b"\xef", b"\xef\xbbx", b"\xff\x00", b"\xff", b"a\xff\xfe"] {
            check(bytes, Some(bytes));
        }
        check(b"\xff\xfea\0b", None);
        check(b"\xff\xfe\x00\xdc", None);
    }

    #[test]
    fn text_in_another_encoding_is_refused_with_its_line() {
        assert_eq!(text("a: \u{fc}\n".into()), Ok("a: \u{fc}\n".to_owned()));
        assert_eq!(text(Vec::new()), Ok(String::new()));
        let reason = |bytes: &[u8]| text(bytes.to_vec()).unwrap_err();
        assert_eq!(reason(b"a: b\n# f\xfcr\n"), "line 2 is not UTF-8: save the file as UTF-8");
        assert!(reason(b"a\0:\0").contains("UTF-16"));
        assert!(reason(b"\0a\0:").contains("UTF-16"));
    }
}
