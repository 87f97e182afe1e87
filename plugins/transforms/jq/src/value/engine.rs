//! Lets jaq run programs on our values.

use std::ops::Range;

use jaq_core::path::Opt;
use jaq_core::{ValT, ValX};

use super::{Error, Result, Value};

impl ValT for Value {
    fn from_num(text: &str) -> Result {
        Self::parse_number(text).ok_or_else(|| Error::str(format_args!("{text} is not a number")))
    }

    fn from_map<I: IntoIterator<Item = (Self, Self)>>(members: I) -> Result {
        let member = |(name, value): (Self, Self)| match name {
            Self::String(name) => Ok((name, value)),
            _ => Err(Error::str(format_args!("Cannot use {} as object key", name.described()))),
        };
        members.into_iter().map(member).collect::<Result<_>>().map(Self::object)
    }

    fn key_values(self) -> Box<dyn Iterator<Item = Result<(Self, Self)>>> {
        if let Self::Object(object) = self {
            return Box::new((0..object.items().len()).map(move |at| {
                let (name, value) = object.items()[at].clone();
                Ok((Self::String(name), value))
            }));
        }
        Box::new(self.values().enumerate().map(|(at, element)| Ok((Self::count(at), element?))))
    }

    fn values(self) -> Box<dyn Iterator<Item = Result>> {
        match self.contents() {
            Ok(contents) => Box::new(contents.into_iter().map(Ok)),
            Err(error) => Box::new(std::iter::once(Err(error))),
        }
    }

    fn index(self, index: &Self) -> Result {
        self.get(index)
    }

    fn range(self, range: Range<Option<&Self>>) -> Result {
        self.get(&Self::from(range.start.cloned()..range.end.cloned()))
    }

    // jaq calls the next three for its own assignments. They differ from jq's, so programs are rewritten without them.

    fn map_values<'a, I>(self, _: Opt, _: impl Fn(Self) -> I) -> ValX<'a, Self> {
        Err(Error::path_expr(self).into())
    }

    fn map_index<'a, I>(self, _: &Self, _: Opt, _: impl Fn(Self) -> I) -> ValX<'a, Self> {
        Err(Error::path_expr(self).into())
    }

    fn map_range<'a, I>(self, _: Range<Option<&Self>>, _: Opt, _: impl Fn(Self) -> I) -> ValX<'a, Self> {
        Err(Error::path_expr(self).into())
    }

    fn as_bool(&self) -> bool {
        self.is_true()
    }

    fn into_string(self) -> Self {
        Self::String(self.to_text())
    }
}

impl From<isize> for Value {
    fn from(number: isize) -> Self {
        Self::from(number as i64)
    }
}

impl From<Range<Option<Self>>> for Value {
    fn from(slice: Range<Option<Self>>) -> Self {
        Self::object_of([("start", slice.start.into()), ("end", slice.end.into())])
    }
}
