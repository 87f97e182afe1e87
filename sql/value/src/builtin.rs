//! How functions and operators with fixed types are declared. One line gives the signature and the code.

use std::fmt;

use crate::failure::Result;
use crate::types::Type;
use crate::value::Value;

/// One overload of a function or an operator. It returns NULL if any argument is NULL.
pub struct Builtin {
    /// A name with a blank belongs to a cast or to special syntax.
    pub name: &'static str,
    /// `Unknown` at the end stands for the name of the session's time zone.
    pub takes: &'static [Type],
    pub returns: Type,
    pub(crate) run: fn(&[&Value]) -> Result<Value>,
}

impl PartialEq for Builtin {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name && self.takes == other.takes
    }
}

impl fmt::Debug for Builtin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{:?}", self.name, self.takes)
    }
}

/// For each type of a signature: `take` unwraps an argument, and `give` checks and wraps a result.
pub(crate) mod kinds {
    use crate::calendar::{TIMESTAMPS, is_infinite};
    use crate::cast::integer;
    use crate::failure::{Result, check_size, require, wrong_argument};
    use crate::types::Type;
    use crate::value::Value;
    use crate::{interval, numeric, zone};

    macro_rules! kinds {
        ($x:ident; $($kind:ident = $ty:expr,
            $variant:ident => $take:expr, $taken:ty $(, $given:ty => $give:expr)?;)*) => {$(
            pub(crate) struct $kind;

            impl $kind {
                pub(crate) const TYPE: Type = $ty;

                #[inline]
                pub(crate) fn take(value: Option<&Value>) -> Result<$taken> {
                    if let Some(Value::$variant($x)) = value { Ok($take) } else { Err(wrong_argument()) }
                }

                $(#[inline]
                pub(crate) fn give($x: $given) -> Result<Value> {
                    $give
                })?
            }
        )*};
    }

    kinds! { x;
        Bool = Type::Bool, Bool => *x, bool, bool => Ok(Value::Bool(x));
        Int2 = Type::Int2, Int => (*x as i16).into(), i64, impl Into<Option<i64>> => integer(x.into(), Type::Int2);
        Int4 = Type::Int4, Int => (*x as i32).into(), i64, impl Into<Option<i64>> => integer(x.into(), Type::Int4);
        Int8 = Type::Int8, Int => *x, i64, impl Into<Option<i64>> => integer(x.into(), Type::Int8);
        Float4 = Type::Float4, Real => *x, f32, f32 => Ok(Value::Real(x));
        Float8 = Type::Float8, Float => *x, f64, f64 => Ok(Value::Float(x));
        Numeric = Type::Numeric(None), Numeric => x, &numeric::Numeric, numeric::Numeric => Ok(Value::Numeric(x));
        Text = Type::Text, Text => x, &str, impl AsRef<str> => text(x.as_ref());
        Char = Type::Char(0), Char => x, &str;
        Date = Type::Date, Date => *x, i32, i32 => Ok(Value::Date(x));
        Time = Type::Time, Time => *x, i64, i64 => Ok(Value::Time(x));
        Timestamp = Type::Timestamp, Timestamp => in_range(*x)?, i64, i64 => Ok(Value::Timestamp(x));
        Timestamptz = Type::Timestamptz, Timestamp => in_range(*x)?, i64, i64 => Ok(Value::Timestamp(x));
        Interval = Type::Interval, Interval => *x, interval::Interval, interval::Interval => Ok(Value::Interval(x));
        Jsonb = Type::Jsonb, Jsonb => x, &str, impl AsRef<str> => Ok(Value::Jsonb(x.as_ref().into()));
        Bytea = Type::Bytea, Bytea => x, &[u8], Vec<u8> => check_size(x.len()).map(|()| Value::Bytea(x.into()));
        Zone = Type::Unknown, Text => zone::Zone::named(x)?, zone::Zone;
    }

    fn text(text: &str) -> Result<Value> {
        check_size(text.len()).map(|()| Value::Text(text.into()))
    }

    /// The timestamp of a record or of a window can be any number.
    fn in_range(at: i64) -> Result<i64> {
        require(TIMESTAMPS.contains(&at) || is_infinite(at), "timestamp out of range").map(|()| at)
    }
}

/// Makes a list of [`Builtin`]s. Stored programs refer to them by name and argument types.
macro_rules! builtins {
    ($($name:literal($($argument:ident: $kind:ident),*) -> $returns:ident = $body:expr;)*) => {
        &[$($crate::builtin::Builtin {
            name: $name,
            takes: &[$($crate::builtin::kinds::$kind::TYPE),*],
            returns: $crate::builtin::kinds::$returns::TYPE,
            run: |values| {
                let mut _values = values.iter().copied();
                $(let $argument = $crate::builtin::kinds::$kind::take(_values.next())?;)*
                $crate::builtin::kinds::$returns::give($body)
            },
        }),*]
    };
}

/// Unwraps an option, or makes the function return NULL.
macro_rules! or_null {
    ($option:expr) => {
        match $option {
            Some(found) => found,
            None => return Ok($crate::value::Value::Null),
        }
    };
}

pub(crate) use {builtins, or_null};
