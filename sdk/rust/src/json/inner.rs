//! Changes of fields that belong to objects inside an object.

use serde_json::value::RawValue;

use super::{Change, JsonObject, place_of};
use crate::{Error, Result};

/// Changes a field. Its arguments are the object that has the field, and the field's name there.
type FieldChange<'f> = dyn FnMut(&mut JsonObject<'_>, &str) -> Result<()> + 'f;

impl JsonObject<'_> {
    /// Calls `change` for each field to which `path` leads, with the object that has the field, and the field's name
    /// there. The path is a name, or names with dots or slashes between them, such as `user.email` or `/user/email`. In
    /// an array, it leads to the field of each element. Names can have dots and slashes, too. If the path begins with a
    /// slash, `~1` also stands for a slash, and `~0` for a tilde, as in a JSON Pointer (RFC 6901).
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
        self.change_fields(path, &mut change)?;
        let Some(pointer) = path.strip_prefix('/') else { return Ok(()) };
        self.change_fields(pointer, &mut change)?;
        let unescaped = pointer.replace("~1", "/").replace("~0", "~");
        if unescaped == pointer { Ok(()) } else { self.change_fields(&unescaped, &mut change) }
    }

    fn change_fields(&mut self, path: &str, change: &mut FieldChange<'_>) -> Result<()> {
        if self.get(path).is_some() {
            change(self, path)?;
        }
        let text = self.text;
        for (at, _) in path.match_indices(['.', '/']) {
            let (name, rest) = (&path[..at], &path[at + 1..]);
            for field in self.fields.iter_mut().filter(|field| field.name == name && field.is_kept()) {
                let json: &str = match &field.change {
                    Change::Set(json) => json,
                    Change::None | Change::Remove => &text[field.value.clone()],
                };
                if let Some(changed) = changed(json, rest, change)? {
                    field.change = Change::Set(changed);
                }
            }
            for (_, json) in self.added.iter_mut().filter(|(added, _)| added == name) {
                if let Some(changed) = changed(json, rest, change)? {
                    *json = changed;
                }
            }
        }
        Ok(())
    }
}

/// Returns a value after the change of the fields to which `path` leads, or `None` if it stays as it is.
fn changed(json: &str, path: &str, change: &mut FieldChange<'_>) -> Result<Option<String>> {
    if json.starts_with('[') {
        return changed_array(json, path, change);
    }
    if !json.starts_with('{') {
        return Ok(None);
    }
    let mut object = JsonObject::parse(json)?;
    object.change_fields(path, change)?;
    let text = object.to_string();
    Ok((text != json).then_some(text))
}

fn changed_array(json: &str, path: &str, change: &mut FieldChange<'_>) -> Result<Option<String>> {
    let elements: Vec<&RawValue> = serde_json::from_str(json)
        .map_err(|error| Error::reject(format!("the value is not the JSON it should be: {error}")))?;
    let mut text = String::new();
    let mut copied_to = 0;
    for element in elements {
        if let Some(changed) = changed(element.get(), path, change)? {
            let place = place_of(element.get(), json);
            text.push_str(&json[copied_to..place.start]);
            text.push_str(&changed);
            copied_to = place.end;
        }
    }
    text.push_str(&json[copied_to..]);
    Ok((copied_to > 0).then_some(text))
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
        assert_eq!(hidden(text, "/f"), text.replace("g.h", "*"));
        for path in ["", "/", ".", "b", "a.d", "a.", "a.e.0", "f.g", "f.g.h"] {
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
