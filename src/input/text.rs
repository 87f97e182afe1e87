//! Reads text files that begin with a byte order mark or are in UTF-16, as Windows programs save them.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

/// Number of bytes of UTF-16 that are decoded at a time.
const READ_BYTES: usize = 64 * 1024;

/// Converts text to UTF-8. It removes the byte order mark, and decodes the text if the mark is that of UTF-16. Other
/// bytes stay as they are.
///
/// The reader of `encoding_rs_io` does not fit: it replaces invalid text silently, and waits for three bytes of a
/// terminal.
pub(crate) struct Utf8Reader<R> {
    source: R,
    state: State,
    decoded: io::Cursor<Vec<u8>>,
}

enum State {
    /// The encoding is not known yet. These bytes may be the beginning of a byte order mark.
    Detecting(Vec<u8>),
    /// Also stands for bytes that are not text.
    Utf8,
    Utf16(Decoder),
    Ended,
}

const BYTE_ORDER_MARKS: [&[u8]; 3] = [b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff"];

/// Reads a text file in UTF-8, or in UTF-16 with a byte order mark.
pub(crate) fn read_text(path: &Path) -> io::Result<String> {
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
pub(crate) fn read_settings(source: impl Read) -> io::Result<String> {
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
    pub(crate) fn new(source: R) -> Self {
        Self { source, state: State::Detecting(Vec::new()), decoded: io::Cursor::default() }
    }
}

impl<R: Read> Read for Utf8Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.decoded.read(buffer)?;
            if read > 0 || buffer.is_empty() {
                return Ok(read);
            }
            match &mut self.state {
                State::Detecting(start) => {
                    // One byte at a time, so that a short line of a terminal is not held back.
                    let is_end = self.source.by_ref().take(1).read_to_end(start)? == 0;
                    if let Some((encoding, _)) = Encoding::for_bom(start) {
                        let decoder = encoding.new_decoder_without_bom_handling();
                        self.state = if encoding == UTF_8 { State::Utf8 } else { State::Utf16(decoder) };
                    } else if is_end || !BYTE_ORDER_MARKS.iter().any(|mark| mark.starts_with(start)) {
                        self.decoded = io::Cursor::new(std::mem::take(start));
                        self.state = State::Utf8;
                    }
                }
                State::Utf8 => return self.source.read(buffer),
                State::Utf16(decoder) => {
                    let mut bytes = vec![0; READ_BYTES];
                    let read = self.source.read(&mut bytes)?;
                    let room = decoder.max_utf8_buffer_length_without_replacement(read);
                    let mut text = String::with_capacity(room.expect("one read is far below usize::MAX"));
                    let (result, _) =
                        decoder.decode_to_string_without_replacement(&bytes[..read], &mut text, read == 0);
                    if read == 0 {
                        self.state = State::Ended;
                    }
                    if result != DecoderResult::InputEmpty {
                        let reason = "it begins like UTF-16, but is not valid UTF-16: save it as UTF-8";
                        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
                    }
                    self.decoded = io::Cursor::new(text.into_bytes());
                }
                State::Ended => return Ok(0),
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
