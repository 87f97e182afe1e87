//! Reads, sets and deletes the parts of a value to which paths lead.
//!
//! A step of a path is a name, an index, or a slice as `{"start": …, "end": …}`.

use std::mem::take;
use std::ops::Range;

use super::{Container, Error, Result, Value};
use crate::limits;

impl Value {
    /// Returns `.[step]`.
    pub(crate) fn get(&self, step: &Self) -> Result {
        match (self, step) {
            (Self::Object(object), Self::String(name)) => Ok(object.get(name).cloned().unwrap_or_default()),
            (Self::Array(array), Self::Number(_) | Self::Digits(_)) => {
                let element = place(step, array.items().len()).and_then(|at| array.items().get(at));
                Ok(element.cloned().unwrap_or_default())
            }
            (Self::Array(array), Self::Array(part)) => {
                let windows = array.items().windows(part.items().len().max(1)).enumerate();
                Ok(windows
                    .filter(|(_, window)| *window == part.items())
                    .map(|(at, _)| Self::count(at))
                    .collect())
            }
            (Self::Array(array), Self::Object(_)) => {
                Ok(Self::array(array.items()[range(step, array.items().len())?].to_vec()))
            }
            (Self::String(text), Self::Object(_)) => {
                let range = range(step, text.chars().count())?;
                let byte = |at| text.char_indices().nth(at).map_or(text.len(), |(byte, _)| byte);
                Ok(Self::String(text.part(&text[byte(range.start)..byte(range.end)])))
            }
            (Self::Null, Self::String(_) | Self::Number(_) | Self::Digits(_) | Self::Object(_)) => {
                Ok(Self::Null)
            }
            _ => Err(self.cannot_index(step)),
        }
    }

    pub(crate) fn get_path(&self, path: &[Self]) -> Result {
        path.iter().try_fold(self.clone(), |value, step| value.get(step))
    }

    /// Sets the part at the end of the path. Parents that are missing or null become objects and arrays.
    pub(crate) fn set_path(&mut self, path: &[Self], new: Self) -> Result<()> {
        let Some((step, rest)) = path.split_first() else {
            *self = new;
            return Ok(());
        };
        let levels = rest.len() + new.levels();
        if !limits::allow_levels(levels + 1) {
            return Ok(());
        }
        if self.is_null() {
            *self = if step.as_text().is_some() { Self::object(Vec::new()) } else { Self::array(Vec::new()) };
        }
        match (&mut *self, step) {
            (Self::Object(object), Self::String(name)) => {
                let members = Container::change(object, levels);
                let at = members.iter().position(|(other, _)| other == name).unwrap_or(members.len());
                if at == members.len() {
                    members.push((name.clone(), Self::Null));
                }
                members[at].1.set_path(rest, new)
            }
            (Self::Array(array), Self::Number(_) | Self::Digits(_)) => {
                let elements = Container::change(array, levels);
                let at = place(step, elements.len());
                let at = at.ok_or_else(|| Error::str("Out of bounds negative array index"))?;
                if !limits::allow_elements(at.saturating_add(1)) {
                    return Ok(());
                }
                elements.resize(elements.len().max(at + 1), Self::Null);
                elements[at].set_path(rest, new)
            }
            (Self::Array(_), Self::Object(_)) => self.change_slice(step, |slice| slice.set_path(rest, new)),
            _ => Err(self.cannot_index(step)),
        }
    }

    /// Deletes the parts at the ends of the paths. All indexes mean the places before any deletion.
    pub(crate) fn delete_paths(&mut self, mut paths: Vec<&[Self]>) -> Result<()> {
        if paths.iter().any(|path| path.is_empty()) {
            *self = Self::Null;
        }
        if self.is_null() {
            return Ok(());
        }
        paths.sort_by(|one, other| one[0].order(&other[0]));
        let mut deleted = Vec::new();
        for group in paths.chunk_by(|one, other| one[0] == other[0]) {
            let step = &group[0][0];
            if group.iter().any(|path| path.len() == 1) {
                deleted.push(step);
                continue;
            }
            let mut inner = self.get(step)?;
            if !inner.is_null() {
                inner.delete_paths(group.iter().map(|path| &path[1..]).collect())?;
                self.set_path(std::slice::from_ref(step), inner)?;
            }
        }
        self.delete(&deleted)
    }

    /// Deletes members or elements. The steps are sorted.
    fn delete(&mut self, steps: &[&Self]) -> Result<()> {
        let fits = |step: &Self| match step {
            Self::String(_) => matches!(self, Self::Object(_)),
            Self::Number(_) | Self::Digits(_) | Self::Object(_) => matches!(self, Self::Array(_)),
            _ => false,
        };
        if let Some(step) = steps.iter().find(|step| !fits(step)) {
            return Err(Error::str(format_args!(
                "Cannot delete {} of {}",
                step.described(),
                self.type_name()
            )));
        }
        match self {
            Self::Object(object) => {
                let find =
                    |name: &str| steps.binary_search_by_key(&Some(name), |step| Some(&**step.as_text()?));
                Container::change(object, 0).retain(|(name, _)| find(name).is_err());
            }
            Self::Array(array) => {
                let elements = Container::change(array, 0);
                let mut is_kept = vec![true; elements.len()];
                for step in steps {
                    if matches!(step, Self::Object(_)) {
                        is_kept[range(step, elements.len())?].fill(false);
                    } else if let Some(is_kept) =
                        place(step, elements.len()).and_then(|at| is_kept.get_mut(at))
                    {
                        *is_kept = false;
                    }
                }
                let kept = take(elements).into_iter().zip(is_kept).filter(|(_, is_kept)| *is_kept);
                *elements = kept.map(|(element, _)| element).collect();
            }
            _ => {}
        }
        Ok(())
    }

    fn change_slice(&mut self, step: &Self, change: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let mut slice = self.get(step)?;
        change(&mut slice)?;
        let new = slice.as_array();
        let new = new.ok_or_else(|| Error::str("A slice of an array can only be assigned another array"))?;
        let old = self.as_array().unwrap_or_default();
        let range = range(step, old.len())?;
        *self = Self::array([&old[..range.start], new, &old[range.end..]].concat());
        Ok(())
    }

    fn cannot_index(&self, step: &Self) -> Error {
        let name = step.as_text().map(|name| format!(" \"{}\"", &**name)).unwrap_or_default();
        Error::str(format_args!("Cannot index {} with {}{name}", self.type_name(), step.type_name()))
    }
}

/// Returns the place of an index. A negative one counts from the end.
fn place(index: &Value, length: usize) -> Option<usize> {
    let index = index.as_number()?.trunc();
    let index = if index < 0.0 { index + length as f64 } else { index };
    (index >= 0.0).then_some(index as usize)
}

/// Returns the places of a slice, within `length`.
fn range(slice: &Value, length: usize) -> Result<Range<usize>> {
    let length = length as f64;
    let bound = |name: &str, default: f64| {
        let bound = if let Value::Object(slice) = slice { slice.get(name) } else { None };
        let bound = bound.and_then(|bound| if bound.is_null() { Some(default) } else { bound.as_number() });
        let bound = bound.ok_or_else(|| Error::str("Array/string slice indices must be integers"))?;
        Ok::<_, Error>(if bound < 0.0 { bound + length } else { bound }.clamp(0.0, length))
    };
    let start = bound("start", 0.0)? as usize;
    Ok(start..start.max(bound("end", length)?.ceil() as usize))
}
