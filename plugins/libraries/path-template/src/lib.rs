//! The paths of files and objects: a template, filled with parts of a record that can't change the depth of the path.
//! This is a library, not a plugin.

use std::fmt::Write as _;

use jiff::Timestamp;
use jiff::tz::Offset;
use millstream_sdk::JsonFields;
use millstream_sdk::prelude::*;
use percent_encoding::percent_encode_byte;

/// A longer value is cut, and gets its hash.
const VALUE_BYTES_MAX: usize = 100;
/// File systems allow 255 bytes. The rest is for the partition, the number and the extension.
const PART_BYTES_MAX: usize = 210;
const PATH_BYTES_MAX: usize = 900;
const PATH_PARTS_MAX: usize = 16;
/// The placeholders for a record's time, with their formats.
const TIMES: [(&str, &str); 6] =
    [("date", "%Y-%m-%d"), ("year", "%Y"), ("month", "%m"), ("day", "%d"), ("hour", "%H"), ("minute", "%M")];

/// A parsed path with placeholders.
pub struct Template {
    /// The key of the configuration, for errors.
    key: &'static str,
    pieces: Vec<Piece>,
    fields: JsonFields,
}

enum Piece {
    Text(String),
    Topic,
    Partition,
    Key,
    Header(String),
    Field(usize),
    Time(&'static str),
}

impl Template {
    /// Parses `path`, which is the value of `key` in the configuration.
    pub fn parse(key: &'static str, path: &str) -> Result<Self, String> {
        let mut rest = path;
        let mut template = Self { key, pieces: Vec::new(), fields: JsonFields::default() };
        // The path with a letter for each placeholder.
        let mut shape = String::new();
        while let Some((text, after)) = rest.split_once('{') {
            let (placeholder, after) =
                after.split_once('}').ok_or_else(|| format!("`{key}` has a {{ without a }}"))?;
            let piece = template.placeholder(placeholder)?;
            template.pieces.extend([Piece::Text(text.to_owned()), piece]);
            shape.extend([text, "x"]);
            rest = after;
        }
        template.pieces.push(Piece::Text(rest.to_owned()));
        shape.push_str(rest);
        let is_legal =
            |part: &str| !part.is_empty() && !part.starts_with('.') && !part.contains(char::is_control);
        if !shape.strip_suffix('/').unwrap_or(&shape).split('/').all(is_legal) || shape.contains('}') {
            return Err(format!(
                "`{key}` is {path:?}: write a path below the directory, like \"{{topic}}/{{date}}\", in which no part \
                 is empty or begins with a dot"
            ));
        }
        if is_too_long(&shape) || shape.split('/').count() > PATH_PARTS_MAX {
            return Err(format!(
                "`{key}` is too long: use up to {PATH_PARTS_MAX} parts of {PART_BYTES_MAX} bytes"
            ));
        }
        Ok(template)
    }

    fn placeholder(&mut self, name: &str) -> Result<Piece, String> {
        if let Some((_, format)) = TIMES.into_iter().find(|(time, _)| *time == name) {
            return Ok(Piece::Time(format));
        }
        match (name, name.split_once('.')) {
            ("topic", _) => Ok(Piece::Topic),
            ("partition", _) => Ok(Piece::Partition),
            ("key", _) => Ok(Piece::Key),
            (_, Some(("header", header))) => Ok(Piece::Header(header.to_owned())),
            (_, Some(("value", path))) => self.fields.add(path).map(Piece::Field),
            _ => Err(format!(
                "`{}` has the unknown placeholder {{{name}}}: for a field, write {{value.{name}}}; the others are \
                 {{topic}}, {{partition}}, {{key}}, {{header.NAME}}, {{date}}, {{year}}, {{month}}, {{day}}, {{hour}} \
                 and {{minute}}",
                self.key
            )),
        }
    }

    /// Returns the path of a record whose time is `time_ms`. `push` appends a part of the record to the path, and must
    /// escape it. It gets `None` for a part that is missing or null.
    pub fn fill(
        &self,
        message: &Message,
        time_ms: i64,
        push: impl Fn(&mut String, Option<&[u8]>),
    ) -> Result<String> {
        let fields = self.fields.find(Some(message.value()))?;
        let mut path = String::new();
        for piece in &self.pieces {
            let header = |name: &str| message.headers().filter(|(key, _)| *key == name).last()?.1;
            match piece {
                Piece::Text(text) => path.push_str(text),
                Piece::Topic => push(&mut path, Some(message.topic.as_bytes())),
                Piece::Partition => write!(path, "{}", message.partition)?,
                Piece::Key => push(&mut path, message.key()),
                Piece::Header(name) => push(&mut path, header(name)),
                Piece::Field(field) => {
                    let json = fields[*field].filter(|json| *json != "null");
                    let text = json.and_then(|json| serde_json::from_str::<String>(json).ok());
                    push(&mut path, text.as_deref().or(json).map(str::as_bytes));
                }
                Piece::Time(format) => {
                    let time = Timestamp::from_millisecond(time_ms).ok().filter(|_| time_ms >= 0);
                    let time = time.ok_or_else(|| {
                        format!(
                            "the record has no timestamp between the years 1970 and 9999 for `{}`",
                            self.key
                        )
                    })?;
                    write!(path, "{}", Offset::UTC.to_datetime(time).strftime(format))?;
                }
            }
        }
        if is_too_long(&path) {
            return Err(Error::reject(
                "the name of the record's file is too long: put `/` between the placeholders",
            ));
        }
        Ok(path)
    }
}

fn is_too_long(path: &str) -> bool {
    path.len() > PATH_BYTES_MAX || path.split('/').any(|part| part.len() > PART_BYTES_MAX)
}

/// Returns a value as a part of a file's name. Letters, digits and `_` stay; so do `.` and `-`, except at the beginning.
/// Other bytes become `%XX`.
pub fn escaped(value: &[u8]) -> String {
    if value.is_empty() {
        return "null".to_owned();
    }
    let mut text = String::new();
    let percent =
        |bytes: &[u8], text: &mut String| text.extend(bytes.iter().copied().map(percent_encode_byte));
    for chunk in value[..value.len().min(2 * VALUE_BYTES_MAX)].utf8_chunks() {
        for c in chunk.valid().chars() {
            match c.is_alphanumeric() || c == '_' || (matches!(c, '.' | '-') && !text.is_empty()) {
                true => text.push(c),
                false => percent(c.encode_utf8(&mut [0; 4]).as_bytes(), &mut text),
            }
        }
        percent(chunk.invalid(), &mut text);
    }
    if text.len() > VALUE_BYTES_MAX {
        text.truncate(text.floor_char_boundary(VALUE_BYTES_MAX - 17));
        text = format!("{text}~{:016x}", hash(&[value]));
    }
    text
}

/// Returns a hash (FNV-1a) that is the same in all releases.
pub fn hash(parts: &[&[u8]]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
    parts.iter().fold(0xcbf2_9ce4_8422_2325, |hash, part| part.iter().fold(hash, step))
}
