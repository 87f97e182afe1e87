//! Reads the keys of a mapping, and reports unknown keys.

use millstream_units::{UnitError, in_unit_of_key};

use super::node::{Key, Node, Value};
use super::problem::{Place, Problems, did_you_mean};

/// The entries of a mapping that have not been read yet.
pub(super) struct Fields<'a> {
    /// Description of the mapping for error messages, for example "stage \"parse\"".
    what: String,
    pub(super) place: Place,
    rest: Vec<&'a (Key, Node)>,
    known: Vec<&'static str>,
}

impl<'a> Fields<'a> {
    /// Returns `None` and adds a problem if `node` is not a mapping.
    pub(super) fn of(node: &'a Node, what: &str, problems: &mut Problems) -> Option<Self> {
        match &node.value {
            Value::Map(_) | Value::Null => Some(Self {
                what: what.to_owned(),
                place: node.place,
                rest: node.entries().iter().collect(),
                known: Vec::new(),
            }),
            other => {
                problems.error(node.place, format!("{what} is {}, not a mapping", other.kind()), None);
                None
            }
        }
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.rest.iter().any(|(key, _)| key.name == name)
    }

    pub(super) fn take(&mut self, name: &'static str) -> Option<&'a Node> {
        self.known.push(name);
        let at = self.rest.iter().position(|(key, _)| key.name == name)?;
        Some(&self.rest.remove(at).1)
    }

    /// Returns the place of a key that does not belong here.
    pub(super) fn remove(&mut self, name: &str) -> Option<Place> {
        let at = self.rest.iter().position(|(key, _)| key.name == name)?;
        Some(self.rest.remove(at).0.place)
    }

    pub(super) fn require(&mut self, name: &'static str, problems: &mut Problems) -> Option<&'a Node> {
        let node = self.take(name);
        if node.is_none() {
            let message = format!("{} has no {name:?}", self.what);
            problems.error(self.place, message, Some(format!("add \"{name}: ...\"")));
        }
        node
    }

    pub(super) fn string(&mut self, name: &'static str, problems: &mut Problems) -> Option<(String, Place)> {
        let node = self.take(name)?;
        Some((string(node, &format!("{name:?} of {}", self.what), problems)?, node.place))
    }

    /// Reads a string, and adds a problem with this remedy if `parse` refuses it.
    pub(super) fn parsed<T>(
        &mut self,
        name: &'static str,
        parse: impl Fn(&str) -> Option<T>,
        remedy: &str,
        problems: &mut Problems,
    ) -> Option<T> {
        let (text, place) = self.string(name, problems)?;
        let value = parse(&text);
        if value.is_none() {
            problems.error(place, format!("{name:?} of {} is {text:?}", self.what), Some(remedy.to_owned()));
        }
        value
    }

    /// Returns the value if it is a whole number from `min` to `max`, inclusive. If the name has a unit, like
    /// `budget_ms`, the value may have a suffix, like `5s`.
    pub(super) fn number(
        &mut self,
        name: &'static str,
        min: i64,
        max: i64,
        problems: &mut Problems,
    ) -> Option<i64> {
        let node = self.take(name)?;
        let converted = with_suffix(name, node, &self.what, problems).ok()?;
        let value = converted.map(i128::from).or_else(|| node.whole_number());
        let value = value.and_then(|value| i64::try_from(value).ok());
        let value = value.filter(|value| (min..=max).contains(value));
        if value.is_none() {
            let message = match converted {
                Some(number) => {
                    format!("{name:?} of {} is {number}, but must be from {min} to {max}", self.what)
                }
                None => format!("{name:?} of {} is not a whole number from {min} to {max}", self.what),
            };
            let remedy = is_quoted_number(&node.value).then(|| "remove the quotes".to_owned());
            problems.error(node.place, message, remedy);
        }
        value
    }

    /// Reports all remaining keys as unknown.
    pub(super) fn finish(self, problems: &mut Problems) {
        for (key, _) in self.rest {
            let remedy = did_you_mean(&key.name, self.known.iter().copied())
                .unwrap_or_else(|| format!("known keys: {}", self.known.join(", ")));
            problems.error(key.place, format!("unknown key {:?} in {}", key.name, self.what), Some(remedy));
        }
    }
}

/// Converts a value like `30s` or `50MiB` to the unit of its key; `None` for other values. Adds a problem if it fails.
pub(super) fn with_suffix(
    key: &str,
    node: &Node,
    what: &str,
    problems: &mut Problems,
) -> Result<Option<u64>, UnitError> {
    let Value::String(text) = &node.value else { return Ok(None) };
    in_unit_of_key(key, text).inspect_err(|error| {
        problems.error(node.place, format!("{key:?} of {what} is {text:?}"), Some(error.to_string()));
    })
}

fn is_quoted_number(value: &Value) -> bool {
    matches!(value, Value::String(text) if text.parse::<i64>().is_ok_and(|number| number.to_string() == *text))
}

pub(super) fn string(node: &Node, what: &str, problems: &mut Problems) -> Option<String> {
    let name = node.name();
    if name.is_none() {
        problems.error(node.place, format!("{what} is {}, not a string", node.value.kind()), None);
    }
    name.map(str::to_owned)
}

/// Reads one string or a list of strings.
pub(super) fn strings(node: &Node, what: &str, problems: &mut Problems) -> Vec<(String, Place)> {
    let one = |node: &Node, problems: &mut Problems| Some((string(node, what, problems)?, node.place));
    match &node.value {
        Value::List(list) => list.iter().filter_map(|node| one(node, problems)).collect(),
        _ => one(node, problems).into_iter().collect(),
    }
}
