//! Says what a new configuration does to the state, before it runs.

use std::collections::BTreeSet;

use millstream_sdk::description::{Earlier, Effect};
use millstream_sdk::{Result, compare};
use serde_json::Value;

/// The keys that the plugin must find in its state to carry out their change.
const SETTINGS: [&str; 5] = ["window", "zone", "grace", "by", "emit"];

#[compare]
fn effects(config: Value, earlier: Earlier<Value>) -> Result<Vec<Effect>> {
    let change = Change { before: &earlier.config, after: &config };
    Ok(match change.without_settings(earlier.format, earlier.is_other_component) {
        Some(effect) => vec![effect],
        None if earlier.has_rows => Vec::from_iter(change.groups().or_else(|| change.values_of_table())),
        None => [change.groups(), change.windows(), change.values()].into_iter().flatten().collect(),
    })
}

struct Change<'a> {
    before: &'a Value,
    after: &'a Value,
}

impl Change<'_> {
    /// Refuses the change if the state is that of an earlier release, which has not stored its settings.
    fn without_settings(&self, format: Option<u32>, is_new_component: bool) -> Option<Effect> {
        let key = SETTINGS.into_iter().find(|key| self.changes(key))?;
        let (refuses, is) = match format {
            Some(0) => (true, "is"),
            None if is_new_component => (false, "may be"),
            _ => return None,
        };
        let message = format!(
            "{key:?} has changed, but its state {is} that of an earlier release, which has not stored its settings: \
             results would miss records"
        );
        let remedy =
            "apply the file without this change first, and make it when each partition has had a record";
        Some(Effect { message, remedy: Some(remedy.to_owned()), refuses })
    }

    /// Returns a warning if no group can go on.
    fn groups(&self) -> Option<Effect> {
        let change = match (self.before["window"].is_null(), self.after["window"].is_null()) {
            _ if self.changes("by") => "has another \"by\"",
            (true, false) => "gets a \"window\"",
            (false, true) => "loses its \"window\"",
            _ => return None,
        };
        let message = format!(
            "the aggregate {change}, so its open windows and totals are lost: if its state was made \
             with the old setting, the stage stops instead of writing results that miss records"
        );
        Some(Effect::warning(message))
    }

    /// Returns a warning that new windows don't begin at once.
    fn windows(&self) -> Option<Effect> {
        let key = ["window", "zone"].into_iter().find(|key| self.changes(key))?;
        let is_session = |config: &Value| !config["window"]["session"].is_null();
        if self.groups().is_some() || (is_session(self.before) && is_session(self.after)) {
            return None;
        }
        let message = format!(
            "{key:?} has changed: its open windows are completed and written with the old setting, and \
             so are all windows before the first new one that has missed no record"
        );
        Some(Effect::warning(message))
    }

    /// Returns a warning if values need totals that were not kept.
    fn values(&self) -> Option<Effect> {
        let kept: BTreeSet<_> = self.before["values"].as_object()?.values().flat_map(totals).collect();
        let is_new = |(_, value): &(_, &Value)| totals(value).iter().any(|total| !kept.contains(total));
        let new = self.after["values"].as_object()?.iter().filter(is_new);
        let names: Vec<String> = new.map(|(name, _)| format!("{name:?}")).collect();
        if names.is_empty() || self.groups().is_some() {
            return None;
        }
        let effect = if self.after["window"].is_null() {
            "will count only later records, while the other values keep their totals"
        } else {
            "will be null for the windows that are open, because their earlier records are lost"
        };
        let message = format!("\"values\" has changed: {:.500} {effect}", names.join(", "));
        Some(Effect::warning(message))
    }

    fn values_of_table(&self) -> Option<Effect> {
        let [before, after] = [self.before, self.after].map(|config| {
            Some(config["values"].as_object()?.values().flat_map(totals).collect::<BTreeSet<_>>())
        });
        let message = "\"values\" has changed: it stops if its state was made with others";
        (before != after).then(|| Effect::warning(message))
    }

    fn changes(&self, key: &str) -> bool {
        // One field is the same as a list of it.
        let list = |value: &Value| value.as_array().cloned().unwrap_or_else(|| vec![value.clone()]);
        list(&self.before[key]) != list(&self.after[key])
    }
}

/// Returns the totals that the plugin keeps for one of the `values`: the kind of each, and its field.
fn totals(value: &Value) -> Vec<(&str, Option<String>)> {
    let Some(function) = value.as_object() else { return vec![("count", None)] };
    if function.contains_key("top") {
        return vec![("top", Some(format!("{} {} {}", value["top"], value["of"], value["sum"])))];
    }
    if let Some(edge) = ["first", "last"].into_iter().find(|edge| function.contains_key(*edge)) {
        return vec![(edge, Some(format!("{} {}", value[edge], value["nulls"] == "keep")))];
    }
    let kinds = function.iter().flat_map(|(name, field)| {
        let kinds = match name.as_str() {
            "average" => vec!["sum"],
            "of" => vec!["histogram", "min", "max"],
            "percentile" => Vec::new(),
            kind => vec![kind],
        };
        kinds.into_iter().map(|kind| (kind, field.as_str().map(str::to_owned)))
    });
    kinds.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn change<'a>(before: &'a Value, after: &'a Value) -> Change<'a> {
        Change { before, after }
    }

    #[test]
    fn only_values_with_new_totals_are_named() {
        let before =
            json!({"values": {"n": "count", "sum": {"sum": "x"}, "p": {"percentile": 50, "of": "y"}}});
        let same = json!({"values": {"m": "count", "a": {"average": "x"}, "q": {"percentile": 9, "of": "y"}, "l": {"min": "y"}}});
        assert!(change(&before, &same).values().is_none());
        let other = json!({"values": {"n": {"count": "x"}, "sum": {"sum": "y"}, "kept": {"sum": "x"}}});
        let message = change(&before, &other).values().unwrap().message;
        assert!(message.contains(r#": "n", "sum" will count only later records"#), "{message}");
    }

    #[test]
    fn a_last_value_is_new_if_it_treats_nulls_in_another_way() {
        let last = |nulls| json!({"values": {"l": {"last": "x", "nulls": nulls}}});
        let plain = json!({"values": {"l": {"last": "x"}}});
        assert!(change(&plain, &last("skip")).values().is_none());
        assert!(change(&last("keep"), &plain).values().is_some());
    }

    #[test]
    fn state_without_settings_takes_no_change_of_them() {
        let before = json!({"window": "1m", "by": "a"});
        let refuses = |after: Value, format, is_new_component| {
            change(&before, &after).without_settings(format, is_new_component).map(|effect| effect.refuses)
        };
        let longer = || json!({"window": "1m", "by": "a", "grace": "1h"});
        assert_eq!(refuses(json!({"window": "1m", "by": ["a"], "late": "reject"}), Some(0), true), None);
        assert_eq!(refuses(longer(), Some(0), true), Some(true));
        assert_eq!(refuses(longer(), None, true), Some(false));
        assert_eq!(refuses(longer(), None, false), None);
        assert_eq!(refuses(longer(), Some(1), true), None);
    }
}
