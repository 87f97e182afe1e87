//! Infers the type of a field that has had only booleans, numbers and strings.

use crate::cell;
use crate::columns::{DIGITS_MAX, Scalar};

/// A decimal gets this many places if there is room, because later values may have more than the first ones.
const PLACES_WANTED: usize = 18;
const INT64_DIGITS: usize = 19;
const LOCAL_TIMESTAMP: Scalar = Scalar::Timestamp { is_utc: false, has_nanos: false };
/// A new column gets the first of these that all its values fit.
const TYPES: [Scalar; 7] = [
    Scalar::Boolean,
    Scalar::Int64,
    Scalar::Double,
    Scalar::Date,
    Scalar::Timestamp { is_utc: true, has_nanos: false },
    LOCAL_TIMESTAMP,
    Scalar::String,
];

pub(super) struct Scalars {
    /// The types that all values fit.
    fitting: Vec<Scalar>,
    /// The types of numbers that later values are likely to fit.
    likely: Vec<Scalar>,
    has_numbers: bool,
    /// The most digits before the point. It is the maximum if a value fits no decimal.
    whole: usize,
    /// The most digits after the point.
    places: usize,
}

impl Default for Scalars {
    fn default() -> Self {
        Self {
            fitting: TYPES.to_vec(),
            likely: vec![Scalar::Int64, Scalar::Double],
            has_numbers: false,
            whole: 0,
            places: 0,
        }
    }
}

impl Scalars {
    pub(super) fn add(&mut self, json: &str) {
        let is_number = !json.starts_with(['"', 't', 'f']);
        self.fitting.retain(|scalar| {
            let has_kind = match scalar {
                Scalar::Int64 => is_number,
                Scalar::Double => is_number || matches!(json, "\"NaN\"" | "\"Infinity\"" | "\"-Infinity\""),
                // A text is a time only in the usual form. The parser would also take "20261226T10" for one.
                Scalar::Date | Scalar::Timestamp { .. } => {
                    !is_number && json.as_bytes().get("\"YYYY".len()) == Some(&b'-')
                }
                _ => true,
            };
            has_kind && cell::convert(json, *scalar).is_some()
        });
        if is_number {
            self.has_numbers = true;
            self.likely.retain(|scalar| looks_like(json, *scalar));
        }
        let (whole, places) = is_number.then(|| digits(json)).flatten().unwrap_or((usize::MAX, 0));
        self.whole = self.whole.max(whole);
        self.places = self.places.max(places);
    }

    pub(super) fn widen(&self, earlier: Scalar) -> Scalar {
        let first_fitting =
            |types: &[Scalar]| types.iter().copied().find(|scalar| self.fitting.contains(scalar));
        let number = |whole: usize| {
            first_fitting(&self.likely)
                .or_else(|| decimal(whole, self.places))
                .or_else(|| first_fitting(&[Scalar::Double]))
        };
        let wider = match earlier {
            _ if self.fitting.contains(&earlier) => Some(earlier),
            Scalar::Json | Scalar::EmptyObject => Some(Scalar::Json),
            Scalar::Null if self.has_numbers => number(self.whole),
            // Without a number beside it, "Infinity" is a word.
            Scalar::Null => self.fitting.iter().copied().find(|scalar| *scalar != Scalar::Double),
            Scalar::Int64 => number(self.whole.max(INT64_DIGITS)),
            Scalar::Double => decimal(self.whole, self.places.max(1)),
            Scalar::Decimal { precision, scale } if self.places <= usize::from(scale) => {
                (self.whole <= usize::from(precision - scale)).then_some(earlier)
            }
            Scalar::Decimal { .. } => decimal(self.whole, self.places),
            Scalar::Date => first_fitting(&[LOCAL_TIMESTAMP]),
            _ => None,
        };
        wider.unwrap_or(Scalar::AnyText)
    }
}

/// Returns the digits before and after the point.
fn digits(number: &str) -> Option<(usize, usize)> {
    let count = |plain: &str| {
        let (whole, places) = plain.split_once('.').unwrap_or((plain, ""));
        (
            whole.trim_start_matches(['-', '0']).len(),
            places.trim_end_matches('0').len().max(number.contains('.').into()),
        )
    };
    match number.len() <= usize::from(DIGITS_MAX) && !number.contains(['e', 'E']) {
        true => Some(count(number)),
        false => cell::plain(number).filter(|plain| !plain.contains('e')).map(|plain| count(&plain)),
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
