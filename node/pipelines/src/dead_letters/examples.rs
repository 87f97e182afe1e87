//! Letters for tests, also for those of the command line.

use millstream_runtime::stage::dead_letter_headers as names;

use super::letter::{Header, Letter};

pub(super) fn block(reason: &str) -> Vec<Header> {
    let headers = [
        (names::REASON, reason),
        (names::PLUGIN, "a@b@v3:0f1e"),
        (names::PLUGIN_SHA256, "0f1e2d"),
        (names::STAGE, "p.s"),
        (names::TOPIC, "orders"),
        (names::PARTITION, "2"),
        (names::OFFSET, "42"),
        (names::TIMESTAMP, "1000"),
    ];
    headers.map(|(name, value)| (name.to_owned(), Some(value.into()))).into()
}

pub fn letter(reason: &str) -> Letter {
    Letter { timestamp: Some(2000), ..Letter::with_headers(0, 7, block(reason)) }
}

/// Returns letters whose headers contain control characters for the terminal of the person who reads them: one
/// letter for each header that has them, and one in which all headers do.
pub fn letters_with_control_characters() -> Vec<Letter> {
    let poison = |(_, value): &mut Header| {
        let bytes = value.as_deref().unwrap_or_default();
        let poison = b"\x1b]52;c;cm0=\x07\r\xe2\x80\xae";
        *value = Some([poison, bytes, poison].concat());
    };
    let letter = |headers| Letter { timestamp: Some(2000), ..Letter::with_headers(0, 7, headers) };
    let mut letters: Vec<Letter> = (0..block("").len())
        .map(|at| {
            let mut headers = block("why");
            poison(&mut headers[at]);
            letter(headers)
        })
        .collect();
    let mut all = block("why");
    all.iter_mut().for_each(poison);
    all.insert(0, ("\x1b[2J".to_owned(), Some(b"\x1b[2J".to_vec())));
    letters.push(letter(all));
    // These headers are readable despite the control characters.
    assert_eq!(letters.iter().filter(|letter| letter.error.is_some()).count(), 5);
    letters
}
