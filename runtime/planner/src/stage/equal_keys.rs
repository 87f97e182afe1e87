//! The rules by which a lookup compares the key of a record with those of a table.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EqualKeys {
    pub names: KeyNames,
    /// True if `7` and `"7"` are one value in a composite key.
    pub ignores_quotes: bool,
}

/// The columns of the composite keys that are arrays. They are empty if the plan does not know them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyNames {
    pub record: Vec<String>,
    pub table: Vec<String>,
}

/// Returns the place in `names` of each wanted column, if both have the same columns in different orders.
pub fn moved_places(wanted: &[String], names: &[String]) -> Option<Vec<usize>> {
    let mut places = Vec::new();
    for (at, name) in wanted.iter().enumerate() {
        let namesakes = (0..names.len()).filter(|place| likeness(name, &names[*place]) > 0);
        let best = namesakes.max_by_key(|place| (likeness(name, &names[*place]), *place == at));
        places.push(best.filter(|place| !places.contains(place))?);
    }
    (places.len() == names.len() && !places.is_sorted()).then_some(places)
}

/// Grows with the steps at the end of two paths that are equal, like those of `after.shop.id` and `Shop.id`. It is 0
/// if their last steps differ. The built-in plugins compare names in the same way.
pub(crate) fn likeness(one: &str, other: &str) -> usize {
    let pairs = one.rsplit(['.', '/']).zip(other.rsplit(['.', '/']));
    2 * pairs.take_while(|(one, other)| one.eq_ignore_ascii_case(other)).count() + usize::from(one == other)
}
