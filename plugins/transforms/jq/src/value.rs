//! JSON values that behave like those of jq 1.7.
//!
//! An array or object of a record is parsed one level at a time, when the program looks into it. Strings and numbers
//! point into the record's text, so a number keeps its digits until the program computes with it.

mod arithmetic;
mod engine;
pub(crate) mod exact;
mod order;
mod paths;
mod read;
mod text;
mod write;

use std::cell::OnceCell;
use std::fmt::Display;
use std::rc::Rc;

pub(crate) use text::Text;

use crate::limits;

/// An error that a program can catch. Its value is usually a message.
pub(crate) type Error = jaq_core::Error<Value>;
pub(crate) type Result<T = Value> = std::result::Result<T, Error>;
pub(crate) type Member = (Text, Value);

#[derive(Clone, Debug, Default)]
pub(crate) enum Value {
    #[default]
    Null,
    Bool(bool),
    Number(f64),
    /// A number as it was written, which is valid JSON.
    Digits(Text),
    String(Text),
    Array(Rc<Container<Value>>),
    /// The members have different names, and keep their order.
    Object(Rc<Container<Member>>),
    /// The argument of `emit`. It is only an output of the program, never the input of a filter.
    Emitted(Rc<Container<Member>>),
}

/// The contents of an array or an object.
#[derive(Clone, Debug)]
pub(crate) struct Container<T> {
    /// Valid JSON from which the items are read. A change removes it.
    source: Option<Text>,
    items: OnceCell<Vec<T>>,
    /// Most levels that the program has put inside each other here. It limits the recursion of all code that visits a
    /// value, also of `drop`.
    levels: usize,
}

/// An element of an array, or a member of an object.
pub(crate) trait Item: Clone {
    /// Reads the items of an array or object without blanks around it. Returns `None` if it is not valid.
    fn read(json: &Text) -> Option<Vec<Self>>;
}

impl<T: Item> Container<T> {
    fn new(items: Vec<T>, levels: usize) -> Rc<Self> {
        Rc::new(Self { source: None, items: OnceCell::from(items), levels })
    }

    pub(crate) fn items(&self) -> &[T] {
        self.items.get_or_init(|| self.source.as_ref().and_then(T::read).unwrap_or_default())
    }

    /// Returns the items for a change, after which one of them may have `levels` levels. Shared items are copied.
    fn change(this: &mut Rc<Self>, levels: usize) -> &mut Vec<T> {
        this.items();
        let this = Rc::make_mut(this);
        this.source = None;
        this.levels = this.levels.max(levels + 1);
        this.items.get_mut().expect("the items were read above")
    }
}

impl Container<Member> {
    pub(crate) fn get(&self, name: &str) -> Option<&Value> {
        self.items().iter().find(|(other, _)| **other == *name).map(|(_, value)| value)
    }
}

impl Value {
    /// Makes an array. Beyond the limits, it rejects the record and returns null.
    pub(crate) fn array(elements: Vec<Self>) -> Self {
        let levels = 1 + elements.iter().map(Self::levels).max().unwrap_or(0);
        if !limits::allow_levels(levels) || !limits::allow_elements(elements.len()) {
            return Self::Null;
        }
        Self::Array(Container::new(elements, levels))
    }

    /// Makes an object. A name that occurs again keeps its first place and gets its last value.
    pub(crate) fn object(members: Vec<Member>) -> Self {
        let levels = 1 + members.iter().map(|(_, value)| value.levels()).max().unwrap_or(0);
        if !limits::allow_levels(levels) {
            return Self::Null;
        }
        Self::Object(Container::new(without_duplicates(members), levels))
    }

    pub(crate) fn object_of<const N: usize>(members: [(&str, Self); N]) -> Self {
        Self::object(members.into_iter().map(|(name, value)| (name.into(), value)).collect())
    }

    pub(crate) fn count(count: usize) -> Self {
        Self::Number(count as f64)
    }

    fn levels(&self) -> usize {
        match self {
            Self::Array(array) => array.levels,
            Self::Object(object) | Self::Emitted(object) => object.levels,
            _ => 0,
        }
    }

    pub(crate) fn type_name(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "boolean",
            Self::Number(_) | Self::Digits(_) => "number",
            Self::String(_) => "string",
            Self::Array(_) => "array",
            Self::Object(_) | Self::Emitted(_) => "object",
        }
    }

    pub(crate) fn is_true(&self) -> bool {
        !matches!(self, Self::Null | Self::Bool(false))
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    #[inline(always)]
    pub(crate) fn as_number(&self) -> Option<f64> {
        match self {
            Self::Number(number) => Some(*number),
            Self::Digits(digits) => digits.parse().ok(),
            _ => None,
        }
    }

    pub(crate) fn as_text(&self) -> Option<&Text> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    pub(crate) fn as_array(&self) -> Option<&[Self]> {
        if let Self::Array(array) = self { Some(array.items()) } else { None }
    }

    /// Returns the elements of an array, or the values of an object.
    pub(crate) fn contents(&self) -> Result<Vec<Self>> {
        match self {
            Self::Array(array) => Ok(array.items().to_vec()),
            Self::Object(object) => Ok(object.items().iter().map(|(_, value)| value.clone()).collect()),
            _ => Err(Error::str(format_args!("Cannot iterate over {}", self.described()))),
        }
    }

    /// Returns true if both are the same value in memory, so that neither can be a changed copy of the other.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Array(one), Self::Array(other)) => Rc::ptr_eq(one, other),
            (Self::Object(one), Self::Object(other)) => Rc::ptr_eq(one, other),
            (Self::String(one), Self::String(other)) | (Self::Digits(one), Self::Digits(other)) => {
                std::ptr::eq::<str>(&**one, &**other)
            }
            (Self::Number(one), Self::Number(other)) => one.to_bits() == other.to_bits(),
            (Self::Bool(one), Self::Bool(other)) => one == other,
            (one, other) => one.is_null() && other.is_null(),
        }
    }

    /// Returns the type and the beginning of the value, as jq's errors show them.
    pub(crate) fn described(&self) -> String {
        let json = self.to_string();
        match json.len() {
            ..15 => format!("{} ({json})", self.type_name()),
            _ => format!("{} ({}...)", self.type_name(), &json[..json.floor_char_boundary(11)]),
        }
    }

    /// Returns an error that begins with this value.
    pub(crate) fn error(&self, rest: impl Display) -> Error {
        Error::str(format_args!("{} {rest}", self.described()))
    }

    /// Returns an error that begins with this value and another one.
    pub(crate) fn error_with(&self, other: &Self, rest: &str) -> Error {
        self.error(format_args!("and {} {rest}", other.described()))
    }
}

fn without_duplicates(mut members: Vec<Member>) -> Vec<Member> {
    let is_repeated = |at: usize| members[..at].iter().any(|(name, _)| *name == members[at].0);
    if members.len() <= 32 && !(1..members.len()).any(is_repeated) {
        return members;
    }
    let mut places: Vec<_> = (0..members.len()).collect();
    places.sort_by(|one, other| str::cmp(&members[*one].0, &members[*other].0));
    let mut is_kept = vec![true; members.len()];
    for pair in places.windows(2).rev() {
        if members[pair[0]].0 == members[pair[1]].0 {
            members.swap(pair[0], pair[1]);
            is_kept[pair[1]] = false;
        }
    }
    members.into_iter().zip(is_kept).filter_map(|(member, is_kept)| is_kept.then_some(member)).collect()
}

impl From<bool> for Value {
    fn from(value: bool) -> Self {
        Self::Bool(value)
    }
}

impl From<f64> for Value {
    fn from(value: f64) -> Self {
        Self::Number(value)
    }
}

impl From<i64> for Value {
    fn from(value: i64) -> Self {
        match value.unsigned_abs() {
            ..1_000_000_000_000_000 => Self::Number(value as f64),
            _ => Self::Digits(value.to_string().as_str().into()),
        }
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::String(if limits::allow_text(text.len()) { text } else { "" }.into())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        text.as_str().into()
    }
}

impl<T: Into<Self>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

impl FromIterator<Self> for Value {
    fn from_iter<I: IntoIterator<Item = Self>>(elements: I) -> Self {
        Self::array(elements.into_iter().take(limits::ELEMENTS_MAX + 1).collect())
    }
}
