//! Infers the columns of Parquet files from records. A field gets the first type that all its values fit.

use std::collections::BTreeMap;

use millstream_sdk::json_members;
use serde_json::value::RawValue;

use crate::cell;
use crate::columns::{Columns, DIGITS_MAX, LEAVES_MAX, Scalar, Type};

/// An inner object with more fields has names that are data. It gets the type json.
const FIELDS_MAX: usize = 200;
/// Deeper values get the type json.
const DEPTH_MAX: usize = 10;
/// A decimal gets this many places if there is room, because later values may have more than the first ones.
const PLACES_WANTED: usize = 18;

const NUMBERS: [Scalar; 2] = [Scalar::Int64, Scalar::Double];
const STRINGS: [Scalar; 4] = [
    Scalar::Date,
    Scalar::Timestamp { is_utc: true, has_nanos: false },
    Scalar::Timestamp { is_utc: false, has_nanos: false },
    Scalar::String,
];

/// The values that a field has had.
#[derive(Default)]
enum Seen {
    #[default]
    Null,
    Booleans,
    /// With the types that fit all of them, and the most digits before and after the point.
    Numbers {
        fitting: Vec<Scalar>,
        whole: usize,
        places: usize,
    },
    Strings {
        fitting: Vec<Scalar>,
    },
    Lists(Box<Seen>),
    /// Each field with its number in the order of appearance.
    Objects(BTreeMap<String, (usize, Seen)>),
    Mixed,
}

/// Returns the columns for these values, which are valid JSON, or `None` if no object among them has a field. The field
/// `except` gets no column, and neither do fields beyond the limit of columns.
pub(crate) fn columns<'a>(values: impl Iterator<Item = &'a str>, except: Option<&str>) -> Option<Columns> {
    let mut fields = BTreeMap::new();
    for json in values.filter(|json| json.starts_with('{')) {
        add_members(&mut fields, json, 0, LEAVES_MAX);
    }
    except.and_then(|name| fields.remove(name));
    // Each field needs one column. The others go to the objects that come first.
    let mut spare = LEAVES_MAX - fields.len();
    let within_limit = |(name, column): (String, Type)| {
        let more = Columns::new(vec![(String::new(), column.clone())]).leaves().len() - 1;
        let Some(left) = spare.checked_sub(more) else { return (name, Type::Scalar(Scalar::Json)) };
        spare = left;
        (name, column)
    };
    let list: Vec<_> = in_order(fields).map(within_limit).collect();
    (!list.is_empty()).then(|| Columns::new(list))
}

/// Returns false if there is no room for a field.
fn add_members(
    fields: &mut BTreeMap<String, (usize, Seen)>,
    json: &str,
    depth: usize,
    fields_max: usize,
) -> bool {
    let Ok(members) = json_members(json) else { return false };
    let mut has_room = true;
    for (name, value) in members {
        let count = fields.len();
        match fields.get_mut(&*name) {
            Some((_, seen)) => seen.add(value, depth + 1),
            None if count == fields_max => has_room = false,
            None => fields.entry(name.into_owned()).or_insert((count, Seen::Null)).1.add(value, depth + 1),
        }
    }
    has_room
}

fn in_order(fields: BTreeMap<String, (usize, Seen)>) -> impl Iterator<Item = (String, Type)> {
    let numbered = fields.into_iter().map(|(name, (number, seen))| (number, (name, seen.into_type())));
    numbered.collect::<BTreeMap<_, _>>().into_values()
}

impl Seen {
    fn add(&mut self, json: &str, depth: usize) {
        let first = json.as_bytes().first().copied().unwrap_or(b'n');
        if matches!(self, Self::Null) {
            *self = match first {
                b'n' => Self::Null,
                b't' | b'f' => Self::Booleans,
                b'"' => Self::Strings { fitting: STRINGS.to_vec() },
                b'[' | b'{' if depth >= DEPTH_MAX => Self::Mixed,
                b'[' => Self::Lists(Box::default()),
                b'{' => Self::Objects(BTreeMap::new()),
                _ => Self::Numbers { fitting: NUMBERS.to_vec(), whole: 0, places: 0 },
            };
        }
        let fits = |scalar: &Scalar| cell::convert(json, *scalar).is_some();
        match (&mut *self, first) {
            (_, b'n') | (Self::Booleans, b't' | b'f') => {}
            // A text is a time only in the usual form. The parser would also take "20261226T10" for one.
            (Self::Strings { fitting }, b'"') => fitting.retain(|scalar| {
                (*scalar == Scalar::String || json.as_bytes().get("\"YYYY".len()) == Some(&b'-'))
                    && fits(scalar)
            }),
            (Self::Numbers { fitting, whole, places }, b'-' | b'0'..=b'9') => {
                fitting.retain(|scalar| looks_like(json, *scalar) && fits(scalar));
                let plain = cell::plain(json).filter(|plain| !plain.contains('e'));
                let (before, after) = plain.as_ref().map_or((usize::MAX, 0), |plain| {
                    let (before, after) = plain.split_once('.').unwrap_or((plain, ""));
                    (before.trim_start_matches(['-', '0']).len(), after.len().max(json.contains('.').into()))
                });
                (*whole, *places) = (before.max(*whole), after.max(*places));
            }
            (Self::Lists(element), b'[') => {
                let items: Vec<&RawValue> = serde_json::from_str(json).unwrap_or_default();
                items.iter().for_each(|item| element.add(item.get(), depth + 1));
            }
            (Self::Objects(fields), b'{') => {
                if !add_members(fields, json, depth, FIELDS_MAX) {
                    *self = Self::Mixed;
                }
            }
            _ => *self = Self::Mixed,
        }
    }

    fn into_type(self) -> Type {
        Type::Scalar(match self {
            Self::Booleans => Scalar::Boolean,
            Self::Strings { fitting } => fitting.first().copied().unwrap_or(Scalar::Json),
            Self::Numbers { fitting, whole, places } => {
                fitting.first().copied().or_else(|| decimal(whole, places)).unwrap_or(Scalar::Json)
            }
            Self::Lists(element) if !matches!(*element, Self::Null) => {
                return Type::List(Box::new(element.into_type()));
            }
            Self::Objects(fields) if !fields.is_empty() => {
                return Type::Object(Columns::new(in_order(fields).collect()));
            }
            Self::Null | Self::Mixed | Self::Lists(_) | Self::Objects(_) => Scalar::Json,
        })
    }
}

/// Returns false if the spelling of a number says that later ones won't fit the type: 10.0 is followed by 10.5, a long id
/// by one that is no double, and only decimals are written like 10.50.
fn looks_like(number: &str, scalar: Scalar) -> bool {
    let has_exponent = number.contains(['e', 'E']);
    match (scalar, number.split_once('.')) {
        (Scalar::Int64, fraction) => fraction.is_none() && !has_exponent,
        _ if has_exponent => true,
        (_, None) => number.len() <= f64::DIGITS as usize,
        (_, Some((_, places))) => places.len() == 1 || !places.ends_with('0'),
    }
}

fn decimal(whole: usize, places: usize) -> Option<Scalar> {
    let room = usize::from(DIGITS_MAX).checked_sub(whole)?.checked_sub(places)?;
    let scale = if places == 0 { 0 } else { places.max(PLACES_WANTED.min(places + room / 2)) };
    Some(Scalar::Decimal { precision: DIGITS_MAX, scale: scale.try_into().ok()? })
}
