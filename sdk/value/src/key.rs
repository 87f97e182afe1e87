//! The rules by which keys are compared. The planner, the host and the plugins must agree on them.

use std::cmp::Reverse;

use crate::Decimal;

/// Returns the number that a key spells. An id like `007` is not one.
#[must_use]
pub fn number_in(key: &str) -> Option<Decimal> {
    let is_id = matches!(key.trim_start_matches('-').as_bytes(), [b'0', b'0'..=b'9', ..]);
    if is_id { None } else { Decimal::parse(key) }
}

/// True for a text that is the shortest spelling of a number or a boolean, like `7` or `true`. No number is written like
/// `07` or `7.0`.
#[must_use]
#[inline]
pub fn is_shortest_value(text: &str) -> bool {
    match text.as_bytes() {
        b"true" | b"false" => true,
        [b'1'..=b'9', rest @ ..] if rest.iter().all(u8::is_ascii_digit) => true,
        [b'-' | b'0'..=b'9', ..] if !text.contains(['e', 'E']) => {
            Decimal::parse(text).is_some_and(|number| number.to_string() == text)
        }
        _ => false,
    }
}

/// Returns for each wanted column the place of the one in `names` that has its name.
#[must_use]
pub fn places_by_name(wanted: &[String], names: &[String]) -> Vec<Option<usize>> {
    let mut pairs = Vec::new();
    for (at, name) in wanted.iter().enumerate() {
        let of_name = names.iter().enumerate().map(|(place, own)| (likeness(own, name), at, place));
        pairs.extend(of_name.filter(|(likeness, ..)| *likeness > 0));
    }
    // If two names match equally well, the column at the same position wins.
    pairs.sort_by_key(|&(likeness, at, place)| (Reverse(likeness), at != place));
    let mut places = vec![None; wanted.len()];
    for (_, at, place) in pairs {
        if places[at].is_none() && !places.contains(&Some(place)) {
            places[at] = Some(place);
        }
    }
    places
}

/// Returns the place in `names` of each wanted column, if both have the same columns in different orders.
#[must_use]
pub fn moved_places(wanted: &[String], names: &[String]) -> Option<Vec<usize>> {
    let places: Vec<usize> = places_by_name(wanted, names).into_iter().collect::<Option<_>>()?;
    (places.len() == names.len() && !places.is_sorted()).then_some(places)
}

/// True if only some columns have a namesake, and one of these is at another position, as in `[day, store]` and `[shop, day]`.
/// Then either the names or the order may be meant.
#[must_use]
pub fn is_pairing_unclear(wanted: &[String], names: &[String]) -> bool {
    let places = places_by_name(wanted, names);
    wanted.len() == names.len()
        && places.contains(&None)
        && places.iter().enumerate().any(|(at, place)| place.is_some_and(|place| place != at))
}

/// Grows with the steps at the end of two paths that are equal, like those of `after.shop.id` and `Shop.id`. It is 0
/// if their last steps differ.
#[must_use]
pub fn likeness(one: &str, other: &str) -> usize {
    let pairs = one.rsplit(['.', '/']).zip(other.rsplit(['.', '/']));
    2 * pairs.take_while(|(one, other)| one.eq_ignore_ascii_case(other)).count() + usize::from(one == other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_spelling_of_a_value_is_its_shortest() {
        for text in ["7", "0", "-1.5", "0.25", "true", "653247040368672768123"] {
            assert!(is_shortest_value(text), "{text}");
        }
        for text in ["07", "7.0", "-0", "1e2", "2026-03-01", "null", "True", "", "-"] {
            assert!(!is_shortest_value(text), "{text}");
        }
    }

    #[test]
    fn the_best_namesake_gets_a_column() {
        let names = |list: &str| Vec::from_iter(list.split(' ').map(String::from));
        let moved = |wanted, own| moved_places(&names(wanted), &names(own));
        assert_eq!(moved("shop day", "Day after.shop"), Some(vec![1, 0]));
        assert_eq!(moved("id shop.id", "shop.id order.id"), Some(vec![1, 0]));
        assert_eq!(moved("shop day", "shop day"), None);
        assert_eq!(moved("shop day", "day store"), None);
    }
}
