//! Reads a JSON text into one flat list of tokens, which a cursor then visits in any order.

use std::collections::BTreeMap;

use millstream_value::search::{CONTROL, first};
use millstream_value::{scan, unescape};

use super::scalars::write_string;
use crate::error::{Result, ValueError};
use crate::limits::LEVELS_MAX;

/// A valid JSON text.
pub(crate) struct Document<'t> {
    text: &'t str,
    tokens: Vec<Token>,
    /// The strings that have escapes, without them.
    unescaped: String,
}

/// A value in a [`Document`].
#[derive(Clone, Copy)]
pub(crate) enum Json<'a> {
    Null,
    Bool(bool),
    /// The number as it is written.
    Number(&'a str),
    String(&'a str),
    Array(Items<'a>),
    Object(Members<'a>),
}

/// The remaining items of an array.
#[derive(Clone, Copy)]
pub(crate) struct Items<'a> {
    document: &'a Document<'a>,
    next: u32,
    count: u32,
}

/// The remaining names and values of an object. A name may occur twice.
#[derive(Clone, Copy)]
pub(crate) struct Members<'a>(Items<'a>);

/// The tokens of an array's items, or of an object's names and values, follow it up to `end`.
#[derive(Clone, Copy)]
enum Token {
    Null,
    Bool(bool),
    Number { start: u32, end: u32 },
    Plain { start: u32, end: u32 },
    Unescaped { start: u32, end: u32 },
    Array { count: u32, end: u32 },
    Object { count: u32, end: u32 },
}

struct Reader<'t> {
    document: Document<'t>,
    /// The first mistake, and its place.
    mistake: Option<(usize, Expected)>,
}

/// The thing that the text lacks.
type Expected = &'static str;

/// Stands in the place of an [`Expected`] if the text is nested too deeply.
const TOO_DEEP: Expected = "";

#[derive(Clone, Copy)]
pub(crate) enum Style {
    AsWritten,
    /// Members are sorted by their names.
    Sorted,
    /// Also, only the last member of a name stays, and the function spells the numbers.
    Canonical(fn(&str) -> String),
}

impl<'t> Document<'t> {
    pub(crate) fn read(bytes: &'t [u8]) -> Result<Self> {
        let text = std::str::from_utf8(bytes).map_err(|error| {
            ValueError::new(format!("not valid JSON: byte {} is not UTF-8", error.valid_up_to() + 1))
        })?;
        if u32::try_from(text.len()).is_err() {
            return Err(ValueError::new("the JSON is longer than 4 GiB"));
        }
        let tokens = Vec::with_capacity((text.len() / 6 + 1).min(1024));
        let mut reader = Reader { document: Self { text, tokens, unescaped: String::new() }, mistake: None };
        let end =
            reader.value(scan::after_blanks(bytes, 0), 0).map_or(0, |end| scan::after_blanks(bytes, end));
        match reader.mistake.or((end < bytes.len()).then_some((end, "the end"))) {
            None => Ok(reader.document),
            Some((at, expected)) => Err(error(&text[..at], expected)),
        }
    }

    pub(crate) fn root(&self) -> Json<'_> {
        self.at(0).0
    }

    /// Returns the value that begins with a token, and the token after the value.
    #[inline]
    fn at(&self, index: u32) -> (Json<'_>, u32) {
        let next = index + 1;
        let range = |start: u32, end: u32| start as usize..end as usize;
        match self.tokens[index as usize] {
            Token::Null => (Json::Null, next),
            Token::Bool(flag) => (Json::Bool(flag), next),
            Token::Number { start, end } => (Json::Number(&self.text[range(start, end)]), next),
            Token::Plain { start, end } => (Json::String(&self.text[range(start, end)]), next),
            Token::Unescaped { start, end } => (Json::String(&self.unescaped[range(start, end)]), next),
            Token::Array { count, end } => (Json::Array(Items { document: self, next, count }), end),
            Token::Object { count, end } => {
                (Json::Object(Members(Items { document: self, next, count: 2 * count })), end)
            }
        }
    }
}

impl<'a> Json<'a> {
    pub(crate) fn as_str(self) -> Option<&'a str> {
        match self {
            Self::String(text) => Some(text),
            _ => None,
        }
    }

    /// Writes the value without blanks.
    pub(crate) fn write(self, out: &mut Vec<u8>) {
        self.write_in(Style::AsWritten, out);
    }

    pub(crate) fn write_in(self, style: Style, out: &mut Vec<u8>) {
        match (self, style) {
            (Self::Null, _) => out.extend_from_slice(b"null"),
            (Self::Bool(flag), _) => out.extend_from_slice(if flag { b"true" } else { b"false" }),
            (Self::Number(text), Style::Canonical(spell)) => out.extend_from_slice(spell(text).as_bytes()),
            (Self::Number(text), _) => out.extend_from_slice(text.as_bytes()),
            (Self::String(text), _) => write_string(text, out),
            (Self::Array(items), _) => {
                out.push(b'[');
                for (index, item) in items.enumerate() {
                    out.extend((index > 0).then_some(b','));
                    item.write_in(style, out);
                }
                out.push(b']');
            }
            (Self::Object(members), _) => {
                let mut members: Vec<_> = members.collect();
                match style {
                    Style::AsWritten => {}
                    Style::Sorted => members.sort_by_key(|(name, _)| *name),
                    Style::Canonical(_) => members = BTreeMap::from_iter(members).into_iter().collect(),
                }
                out.push(b'{');
                for (index, (name, value)) in members.into_iter().enumerate() {
                    out.extend((index > 0).then_some(b','));
                    write_string(name, out);
                    out.push(b':');
                    value.write_in(style, out);
                }
                out.push(b'}');
            }
        }
    }
}

impl<'a> Members<'a> {
    /// Returns the value of the last member with this name.
    pub(crate) fn get(self, name: &str) -> Option<Json<'a>> {
        self.fold(None, |found, (key, value)| if key == name { Some(value) } else { found })
    }
}

impl<'a> Iterator for Items<'a> {
    type Item = Json<'a>;

    #[inline]
    fn next(&mut self) -> Option<Json<'a>> {
        self.count = self.count.checked_sub(1)?;
        let (item, next) = self.document.at(self.next);
        self.next = next;
        Some(item)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.count as usize, Some(self.count as usize))
    }
}

impl<'a> Iterator for Members<'a> {
    type Item = (&'a str, Json<'a>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        Some((self.0.next()?.as_str()?, self.0.next()?))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.0.len() / 2, Some(self.0.len() / 2))
    }
}

impl ExactSizeIterator for Items<'_> {}
impl ExactSizeIterator for Members<'_> {}

/// Each function takes the position of a value, and returns its end. It notes a mistake before it returns `None`.
impl Reader<'_> {
    #[inline(always)]
    fn value(&mut self, at: usize, depth: usize) -> Option<usize> {
        let json = self.document.text.as_bytes();
        let end = match json.get(at) {
            Some(b'"') => return self.string(at),
            Some(b'[' | b'{') => return self.container(at, depth),
            _ => scan::value_end(json, at, depth).or_else(|| self.fail_in_scalar(at))?,
        };
        self.document.tokens.push(match json[at] {
            b'n' => Token::Null,
            letter @ (b't' | b'f') => Token::Bool(letter == b't'),
            _ => Token::Number { start: at as u32, end: end as u32 },
        });
        Some(end)
    }

    #[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
    fn container(&mut self, at: usize, depth: usize) -> Option<usize> {
        if depth == LEVELS_MAX {
            return self.fail(at, TOO_DEEP);
        }
        let json = self.document.text.as_bytes();
        let is_object = json[at] == b'{';
        let place = self.document.tokens.len();
        self.document.tokens.push(Token::Null);
        let mut count = 0;
        let mut valid_end = at + 1;
        let after = match is_object {
            true => scan::object_end(json, at, |scan::Name { place, is_plain }, at| {
                if is_plain {
                    self.push_plain(place.start, place.end)
                } else {
                    _ = self.string(place.start)?
                }
                count += 1;
                self.value(at, depth + 1).inspect(|end| valid_end = *end)
            }),
            false => scan::array_end(json, at, |at| {
                count += 1;
                self.value(at, depth + 1).inspect(|end| valid_end = *end)
            }),
        };
        let end = self.document.tokens.len() as u32;
        self.document.tokens[place] =
            if is_object { Token::Object { count, end } } else { Token::Array { count, end } };
        after.or_else(|| self.fail_before_item(valid_end, count, is_object))
    }

    #[inline(always)]
    fn string(&mut self, at: usize) -> Option<usize> {
        let text = self.document.text;
        let inside = &text.as_bytes()[at + 1..];
        if let Some(length) = first::<2, CONTROL>(inside, *b"\"\\").filter(|stop| inside[*stop] == b'"') {
            self.push_plain(at, at + length + 2);
            return Some(at + length + 2);
        }
        let mut rest = &text[at + 1..];
        let start = self.document.unescaped.len() as u32;
        if let Err(expected) = unescape(&mut rest, None, &mut self.document.unescaped) {
            return self.fail(text.len() - rest.len(), expected);
        }
        self.document.tokens.push(Token::Unescaped { start, end: self.document.unescaped.len() as u32 });
        Some(text.len() - rest.len())
    }

    /// Adds a string without escapes. The positions include its quotes.
    #[inline(always)]
    fn push_plain(&mut self, start: usize, end: usize) {
        self.document.tokens.push(Token::Plain { start: start as u32 + 1, end: end as u32 - 1 });
    }

    fn fail(&mut self, at: usize, expected: Expected) -> Option<usize> {
        self.mistake.get_or_insert((at, expected));
        None
    }

    #[cold]
    fn fail_in_scalar(&mut self, at: usize) -> Option<usize> {
        let rest = &self.document.text.as_bytes()[at..];
        if !matches!(rest.first(), Some(b'-' | b'0'..=b'9')) {
            return self.fail(at, "a value");
        }
        let continues = |pair: &&[u8]| {
            matches!(pair, [_, b'0'..=b'9'] | [b'0'..=b'9', b'.' | b'e' | b'E'] | [b'e' | b'E', b'+' | b'-'])
        };
        self.fail(at + 1 + rest.windows(2).take_while(continues).count(), "a digit")
    }

    /// Finds the mistake behind the first `count` items of an array or object, which end at `at`.
    #[cold]
    fn fail_before_item(&mut self, at: usize, count: u32, is_object: bool) -> Option<usize> {
        let json = self.document.text.as_bytes();
        let at = scan::after_blanks(json, at);
        if count > 0 && json.get(at) != Some(&b',') {
            return self.fail(at, if is_object { "`,` or `}`" } else { "`,` or `]`" });
        }
        let at = scan::after_blanks(json, at + usize::from(count > 0));
        if json.get(at) != Some(&b'"') {
            return self.fail(at, if is_object { "a name in double quotes" } else { "a value" });
        }
        let name_end = self.string(at)?;
        self.fail(scan::after_blanks(json, name_end), "`:`")
    }
}

/// `before` is the text before the mistake.
#[cold]
fn error(before: &str, expected: Expected) -> ValueError {
    if expected == TOO_DEEP {
        return ValueError::new(format!("the JSON is nested more than {LEVELS_MAX} levels deep"));
    }
    let line = before.matches('\n').count() + 1;
    let column = before.chars().rev().take_while(|&character| character != '\n').count() + 1;
    ValueError::new(format!("not valid JSON: expected {expected} at line {line}, column {column}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn printed(text: &[u8]) -> Result<String, String> {
        let mut out = Vec::new();
        Document::read(text).map_err(|error| error.to_string())?.root().write(&mut out);
        Ok(String::from_utf8(out).unwrap())
    }

    #[test]
    fn digits_and_order_stay() {
        let text = r#" {"b": [1.50, -0, 1E+400, {}], "a": "é\u00e9\ud83d\ude00\n\/", "c": [null, true]}"#;
        let compact = r#"{"b":[1.50,-0,1E+400,{}],"a":"éé😀\n/","c":[null,true]}"#;
        assert_eq!(printed(text.as_bytes()).unwrap(), compact);
    }

    #[test]
    fn errors_name_the_place() {
        let error = printed(b"{\r\n \"a\": 1,\r\n}").unwrap_err();
        assert_eq!(error, "not valid JSON: expected a name in double quotes at line 3, column 1");
        assert!(printed(&[b'['; 100_000]).unwrap_err().contains("128 levels"));
        for (text, expected, column) in [
            ("", "a value", 1),
            ("[ ", "a value", 3),
            ("[1,nul]", "a value", 4),
            ("[[1] 2]", "`,` or `]`", 6),
            (r#"{"a":01}"#, "`,` or `}`", 7),
            (r#"{"é" 1}"#, "`:`", 6),
            (r#"{"a":1,"\x":1}"#, "an escape", 10),
            (r#"["\u12é"]"#, "four hex digits", 5),
            (r#"{"\ud83d":1}"#, "both halves of a surrogate pair", 9),
            ("\"a\t\"", "the closing quote of a string", 3),
            ("[-1.5e+]", "a digit", 8),
            ("1.e5", "a digit", 3),
            ("1 2", "the end", 3),
        ] {
            let error = format!("not valid JSON: expected {expected} at line 1, column {column}");
            assert_eq!(printed(text.as_bytes()), Err(error), "{text}");
        }
    }

    #[test]
    fn serde_json_agrees_on_every_change_of_one_byte() {
        let text = r#"{"a":[-1.5e2,0,true,null],"é\ud83d\ude00\t":{"":"x"}}"#.as_bytes();
        for place in 0..text.len() {
            for byte in *b" \n,:\"\\[]{}0-.eu\xc3\x00" {
                let mut changed = text.to_vec();
                changed[place] = byte;
                for text in [&changed[..], &changed[..=place]] {
                    let ours = printed(text).ok().map(|text| serde_json::from_str(&text).unwrap());
                    assert_eq!(ours, serde_json::from_slice::<serde_json::Value>(text).ok());
                }
            }
        }
    }
}
