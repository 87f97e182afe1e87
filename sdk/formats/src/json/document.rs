//! Reads a JSON text into one flat list of tokens, which a cursor then visits in any order.

use super::scalars::{plain_bytes, write_string};
use crate::error::ValueError;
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
    at: usize,
}

/// The thing that the text lacks at the reader's place.
type Expected = &'static str;

/// Stands in the place of an [`Expected`] if the text is nested too deeply.
const TOO_DEEP: Expected = "";

impl<'t> Document<'t> {
    pub(crate) fn read(bytes: &'t [u8]) -> Result<Self, ValueError> {
        let text = std::str::from_utf8(bytes).map_err(|error| {
            ValueError::new(format!("not valid JSON: byte {} is not UTF-8", error.valid_up_to() + 1))
        })?;
        if u32::try_from(text.len()).is_err() {
            return Err(ValueError::new("the JSON is longer than 4 GiB"));
        }
        let tokens = Vec::with_capacity((text.len() / 6 + 1).min(1024));
        let mut reader = Reader { document: Self { text, tokens, unescaped: String::new() }, at: 0 };
        let read = reader.value(0).and_then(|()| reader.peek().map_or(Ok(()), |_| Err("the end")));
        match read {
            Ok(()) => Ok(reader.document),
            Err(expected) => Err(reader.error(expected)),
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
        self.write_in_order(false, out);
    }

    /// Writes the value without blanks, and the members of objects by their names.
    pub(crate) fn write_sorted(self, out: &mut Vec<u8>) {
        self.write_in_order(true, out);
    }

    fn write_in_order(self, is_sorted: bool, out: &mut Vec<u8>) {
        match self {
            Self::Null => out.extend_from_slice(b"null"),
            Self::Bool(flag) => out.extend_from_slice(if flag { b"true" } else { b"false" }),
            Self::Number(text) => out.extend_from_slice(text.as_bytes()),
            Self::String(text) => write_string(text, out),
            Self::Array(items) => {
                out.push(b'[');
                for (index, item) in items.enumerate() {
                    out.extend((index > 0).then_some(b','));
                    item.write_in_order(is_sorted, out);
                }
                out.push(b']');
            }
            Self::Object(members) => {
                let mut members: Vec<_> = members.collect();
                if is_sorted {
                    members.sort_by_key(|(name, _)| *name);
                }
                out.push(b'{');
                for (index, (name, value)) in members.into_iter().enumerate() {
                    out.extend((index > 0).then_some(b','));
                    write_string(name, out);
                    out.push(b':');
                    value.write_in_order(is_sorted, out);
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

impl<'t> Reader<'t> {
    fn rest(&self) -> &'t [u8] {
        &self.document.text.as_bytes()[self.at..]
    }

    /// Skips blanks, and returns the next byte.
    #[inline]
    fn peek(&mut self) -> Option<u8> {
        loop {
            match self.rest().first()? {
                b' ' | b'\t' | b'\n' | b'\r' => self.at += 1,
                byte => return Some(*byte),
            }
        }
    }

    #[inline]
    fn take(&mut self, text: &[u8]) -> bool {
        let is_next = self.rest().starts_with(text);
        self.at += if is_next { text.len() } else { 0 };
        is_next
    }

    fn value(&mut self, depth: usize) -> Result<(), Expected> {
        let token = match self.peek() {
            Some(b'"') => self.string()?,
            Some(b'-' | b'0'..=b'9') => self.number()?,
            Some(b'[') => return self.container(b']', depth),
            Some(b'{') => return self.container(b'}', depth),
            _ if self.take(b"null") => Token::Null,
            _ if self.take(b"true") => Token::Bool(true),
            _ if self.take(b"false") => Token::Bool(false),
            _ => return Err("a value"),
        };
        self.document.tokens.push(token);
        Ok(())
    }

    fn container(&mut self, close: u8, depth: usize) -> Result<(), Expected> {
        if depth == LEVELS_MAX {
            return Err(TOO_DEEP);
        }
        self.at += 1;
        let (place, is_object) = (self.document.tokens.len(), close == b'}');
        self.document.tokens.push(Token::Null);
        let mut count = 0;
        while self.peek() != Some(close) {
            if count > 0 && !self.take(b",") {
                return Err(if is_object { "`,` or `}`" } else { "`,` or `]`" });
            }
            if is_object {
                if self.peek() != Some(b'"') {
                    return Err("a name in double quotes");
                }
                let name = self.string()?;
                self.document.tokens.push(name);
                self.peek().filter(|&byte| byte == b':').ok_or("`:`")?;
                self.at += 1;
            }
            self.value(depth + 1)?;
            count += 1;
        }
        self.at += 1;
        let end = self.document.tokens.len() as u32;
        self.document.tokens[place] =
            if is_object { Token::Object { count, end } } else { Token::Array { count, end } };
        Ok(())
    }

    fn number(&mut self) -> Result<Token, Expected> {
        let start = self.at as u32;
        self.take(b"-");
        if !self.take(b"0") {
            self.digits()?;
        }
        if self.take(b".") {
            self.digits()?;
        }
        if self.take(b"e") || self.take(b"E") {
            let _ = self.take(b"+") || self.take(b"-");
            self.digits()?;
        }
        Ok(Token::Number { start, end: self.at as u32 })
    }

    fn digits(&mut self) -> Result<(), Expected> {
        let count = self.rest().iter().take_while(|byte| byte.is_ascii_digit()).count();
        self.at += count;
        if count == 0 { Err("a digit") } else { Ok(()) }
    }

    fn string(&mut self) -> Result<Token, Expected> {
        self.at += 1;
        let mut start = self.at;
        self.at += plain_bytes(self.rest());
        if self.take(b"\"") {
            return Ok(Token::Plain { start: start as u32, end: self.at as u32 - 1 });
        }
        let first = self.document.unescaped.len() as u32;
        loop {
            self.document.unescaped.push_str(&self.document.text[start..self.at]);
            if self.take(b"\"") {
                return Ok(Token::Unescaped { start: first, end: self.document.unescaped.len() as u32 });
            }
            if !self.take(b"\\") {
                return Err("the closing quote of a string");
            }
            let character = self.escape()?;
            self.document.unescaped.push(character);
            start = self.at;
            self.at += plain_bytes(self.rest());
        }
    }

    /// Reads the part of an escape after its backslash.
    fn escape(&mut self) -> Result<char, Expected> {
        if self.take(b"u") {
            let first = self.code_unit()?;
            let has_second = (0xd800..0xdc00).contains(&first) && self.take(b"\\u");
            let second = if has_second { Some(self.code_unit()?) } else { None };
            let character = char::decode_utf16([first].into_iter().chain(second)).next();
            return character.and_then(Result::ok).ok_or("both halves of a surrogate pair");
        }
        let place = self.rest().first().and_then(|next| br#""\/bfnrt"#.iter().position(|byte| byte == next));
        let character = b"\"\\/\x08\x0c\n\r\t"[place.ok_or("an escape")?];
        self.at += 1;
        Ok(character.into())
    }

    fn code_unit(&mut self) -> Result<u16, Expected> {
        let add = |unit: u32, digit: &u8| Some(unit * 16 + char::from(*digit).to_digit(16)?);
        let unit = self.rest().get(..4).and_then(|digits| digits.iter().try_fold(0, add));
        let unit = unit.ok_or("four hex digits")?;
        self.at += 4;
        Ok(unit as u16)
    }

    #[cold]
    fn error(&self, expected: Expected) -> ValueError {
        if expected == TOO_DEEP {
            return ValueError::new(format!("the JSON is nested more than {LEVELS_MAX} levels deep"));
        }
        let before = &self.document.text[..self.at];
        let line = before.matches('\n').count() + 1;
        let column = before.chars().rev().take_while(|&character| character != '\n').count() + 1;
        ValueError::new(format!("not valid JSON: expected {expected} at line {line}, column {column}"))
    }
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
