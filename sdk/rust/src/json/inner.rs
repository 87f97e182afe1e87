//! Changes of fields that belong to objects inside an object.

use millstream_value::Ways;
use serde_json::value::RawValue;

use super::{Change, JsonObject, place_of};
use crate::{Error, Result};

/// Changes a field. Its arguments are the object that has the field, and the field's name there.
type FieldChange<'f> = dyn FnMut(&mut JsonObject<'_>, &str) -> Result<()> + 'f;

impl JsonObject<'_> {
    /// Calls `change` for each field to which `path` leads, with the object that has the field, and the field's name
    /// there. These are all fields that the [path](crate::FieldPath) can mean, also beside a direct one. An element of an
    /// array comes as the only field of an object. If it is removed, it becomes null, so the others keep their numbers.
    ///
    /// ```
    /// # use millstream_sdk::JsonObject;
    /// let mut order = JsonObject::parse(r#"{"user": {"id": 7, "email": "eve@example.com"}}"#)?;
    /// order.change_path("user.email", |user, email| user.set(email, "***"))?;
    /// assert_eq!(order.to_string(), r#"{"user": {"id": 7, "email": "***"}}"#);
    /// # Ok::<(), millstream_sdk::Error>(())
    /// ```
    pub fn change_path(
        &mut self,
        path: &str,
        mut change: impl FnMut(&mut JsonObject<'_>, &str) -> Result<()>,
    ) -> Result<()> {
        if Ways::is_one_name(path) {
            return if self.get(path).is_some() { change(self, path) } else { Ok(()) };
        }
        Ways::of(path, |ways| self.change_fields(ways, &mut change))
    }

    fn change_fields(&mut self, ways: &Ways<'_>, change: &mut FieldChange<'_>) -> Result<()> {
        for name in ways.last_names() {
            if self.get(name).is_some() {
                change(self, name)?;
            }
        }
        for field in self.fields.iter_mut().filter(|field| field.is_kept()) {
            let json: &str = match &field.change {
                Change::Set(json) => json,
                Change::None | Change::Remove => &self.text[field.value.clone()],
            };
            if json.starts_with(['{', '['])
                && let Some(changed) = changed(json, &ways.in_field(&field.name), change)?
            {
                field.change = Change::Set(changed);
            }
        }
        for (name, json) in &mut self.added {
            if let Some(changed) = changed(json, &ways.in_field(name), change)? {
                *json = changed;
            }
        }
        Ok(())
    }
}

/// Returns a value after the change of the fields to which `ways` lead, or `None` if it stays as it is.
fn changed(json: &str, ways: &Ways<'_>, change: &mut FieldChange<'_>) -> Result<Option<String>> {
    if ways.is_empty() || !json.starts_with(['{', '[']) {
        return Ok(None);
    }
    if json.starts_with('[') {
        return changed_array(json, ways, change);
    }
    let mut object = JsonObject::parse(json)?;
    object.change_fields(ways, change)?;
    let text = object.to_string();
    Ok((text != json).then_some(text))
}

fn changed_array(json: &str, ways: &Ways<'_>, change: &mut FieldChange<'_>) -> Result<Option<String>> {
    let elements: Vec<&RawValue> = serde_json::from_str(json)
        .map_err(|error| Error::reject(format!("the value is not the JSON it should be: {error}")))?;
    let mut text = String::new();
    let mut copied_to = 0;
    for (index, element) in elements.into_iter().enumerate() {
        let whole = ways.ends_at(index).then(|| changed_element(element.get(), index, change)).transpose()?;
        let inside = changed(whole.as_deref().unwrap_or(element.get()), &ways.in_element(index), change)?;
        if let Some(changed) = inside.or(whole) {
            let place = place_of(element.get(), json);
            text.push_str(&json[copied_to..place.start]);
            text.push_str(&changed);
            copied_to = place.end;
        }
    }
    text.push_str(&json[copied_to..]);
    Ok((copied_to > 0).then_some(text))
}

fn changed_element(json: &str, index: usize, change: &mut FieldChange<'_>) -> Result<String> {
    let name = index.to_string();
    let text = format!(r#"{{"{name}":{json}}}"#);
    let mut object = JsonObject::parse(&text)?;
    change(&mut object, &name)?;
    Ok(object.get(&name).unwrap_or("null").to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hidden(text: &str, path: &str) -> String {
        let mut object = JsonObject::parse(text).unwrap();
        object.change_path(path, |object, name| object.set(name, "*")).unwrap();
        object.to_string()
    }

    #[test]
    fn a_path_leads_to_fields_of_inner_objects() {
        let text = r#"{"a": { "b.c": {"d": 1.0 }, "e": [2]}, "f": "g.h"}"#;
        for path in ["a.b.c.d", "/a/b.c/d"] {
            assert_eq!(hidden(text, path), text.replace("1.0", r#""*""#), "{path}");
        }
        assert_eq!(hidden(text, "a.e"), text.replace("[2]", r#""*""#));
        assert_eq!(hidden(text, "a.e.0"), text.replace("[2]", r#"["*"]"#));
        assert_eq!(hidden(text, "/f"), text.replace("g.h", "*"));
        for path in ["", "/", ".", "b", "a.d", "a.", "a.e.1", "f.g", "f.g.h"] {
            assert_eq!(hidden(text, path), text, "{path}");
        }
    }

    #[test]
    fn a_path_leads_to_each_element_of_an_array() {
        let text = r#"{"a": [ {"b": 1, "c": 2.50}, 3, [{"b": 4}], {"c": 5} , {"b": 6}]}"#;
        let expected = r#"{"a": [ {"b": "*", "c": 2.50}, 3, [{"b": "*"}], {"c": 5} , {"b": "*"}]}"#;
        assert_eq!(hidden(text, "a.b"), expected);
    }

    #[test]
    fn a_json_pointer_can_have_escapes() {
        let text = r#"{"a/b": {"c~d": 1}, "e": 2}"#;
        assert_eq!(hidden(text, "/a~1b/c~0d"), text.replace('1', "\"*\""));
    }

    #[test]
    fn every_field_that_a_path_can_mean_is_changed() {
        let text = r#"{"a.b": 1, "a": {"b": 2}, "a": {"b": 3}}"#;
        assert_eq!(hidden(text, "a.b"), r#"{"a.b": "*", "a": {"b": "*"}, "a": {"b": "*"}}"#);
    }

    #[test]
    fn fields_that_were_set_or_added_are_changed() {
        let mut object = JsonObject::parse(r#"{"a": 1}"#).unwrap();
        object.set_json("a", r#"{"c": 1}"#).unwrap();
        object.set_json("b", r#"{"c": 1}"#).unwrap();
        for path in ["a.c", "b.c"] {
            object.change_path(path, |object, name| object.set(name, &2)).unwrap();
        }
        assert_eq!(object.to_string(), r#"{"a": {"c": 2},"b":{"c": 2}}"#);
    }

    #[test]
    fn arrays_without_end_are_refused() {
        let text = format!(r#"{{"a": {}{}}}"#, "[".repeat(100_000), "]".repeat(100_000));
        assert!(JsonObject::parse(&text).is_err());
        assert!(JsonObject::parse("{}").unwrap().set_json("a", &text).is_err());
    }
}
