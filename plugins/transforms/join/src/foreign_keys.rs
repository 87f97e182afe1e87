//! Pairs the columns of a foreign key with those of the key that it refers to.
//!
//! The shuffle names the latter in a header. Under the legacy rules, and for a row from before an edit of its key, it does
//! not, and columns are paired by position.

use millstream_sdk::description::FIELD_HEADER;
use millstream_sdk::prelude::*;
use table_rows::columns::{
    COLUMNS_HEADER, SELECTED_HEADER, is_pairing_unclear, places_of_listed, places_of_namesakes,
    places_of_selected, values_of,
};
use table_rows::key_field::KeyField;
use table_rows::{ignores_quotes, names_in_key, plain_key};

/// The keys of the store: the columns of the last foreign key, those of the last referenced key, and a mark that two
/// of them have fitted.
const FOREIGN: &str = "foreign";
const REFERENCED: &str = "referenced";
const FITS: &str = "fits";
/// The key for the field of which a stage makes the referenced keys.
const FIELD: &str = "field";

pub(crate) struct ForeignKeys {
    by: Vec<String>,
    /// For a foreign key of one field, whose value may be a whole composite key.
    columns: State<Vec<String>>,
}

impl ForeignKeys {
    pub(crate) fn open(by: &[String]) -> Result<Self> {
        Ok(Self { by: by.to_vec(), columns: State::open("columns")? })
    }

    /// Returns the plain key of a referenced row, with its values in the order of `by`.
    pub(crate) fn referenced(&mut self, record: &Record<'_>, key: &[u8]) -> Result<Vec<u8>> {
        let key = plain_key(key, false)?;
        let Some(header) = record.header(COLUMNS_HEADER).and_then(|header| header.value) else {
            return Ok(key);
        };
        let names = || serde_json::from_slice::<Vec<String>>(header);
        if self.by.len() == 1 {
            if record.value().is_some() && self.is_unchecked()? {
                self.check(REFERENCED, &key, names()?)?;
            }
            return Ok(key);
        }
        match values_of(&key).filter(|values| values.len() == self.by.len()) {
            Some(values) => {
                let mut names = names()?;
                names.truncate(values.len());
                let selected = record.header(SELECTED_HEADER).and_then(|header| header.value);
                let selected = selected.map(serde_json::from_slice::<Vec<String>>).transpose()?;
                self.check_pairing(selected.as_ref().unwrap_or(&names))?;
                let places = match selected {
                    Some(selected) => places_of_selected(&self.by, &names, &selected),
                    None => places_of_listed(&self.by, &names),
                };
                let arranged = places.into_iter().map(|at| values[at]);
                Ok(format!("[{}]", Vec::from_iter(arranged).join(",")).into_bytes())
            }
            // The join has no row with such a key.
            None if record.value().is_none() => Ok(key),
            None => Err(Error::reject(format!(
                "its key {} can never match the foreign key ({}): list one field in `by` for each column of the key",
                String::from_iter(String::from_utf8_lossy(&key).chars().take(100)),
                self.by.join(", ")
            ))),
        }
    }

    /// Stops if the names of the columns say something else than their order. In the first edition, only the order counts.
    fn check_pairing(&self, names: &[String]) -> Result<()> {
        if !ignores_quotes() || !is_pairing_unclear(&self.by, names) {
            return Ok(());
        }
        Err(Error::stop(format!(
            "the foreign key ({}) has a column of the key ({}) at another position: list its fields in the order of that key, \
             and rename a field that only shares its name",
            self.by.join(", "),
            names.join(", ")
        )))
    }

    /// Checks the value of a foreign key's only field. `key` is its plain form.
    pub(crate) fn note(&mut self, record: &Record<'_>, json: &str, key: &str) -> Result<()> {
        if let Some(field) = record.header(FIELD_HEADER).and_then(|header| header.value)
            && self.columns.get(FIELD)?.is_none_or(|noted| noted.iter().map(String::as_bytes).ne([field]))
        {
            self.columns.put(FIELD, vec![str::from_utf8(field)?.to_owned()])?;
        }
        if record.header(COLUMNS_HEADER).is_none() || !self.is_unchecked()? {
            return Ok(());
        }
        self.check(FOREIGN, &plain_key(key.as_bytes(), false)?, names_in_key(json.as_bytes())?)
    }

    /// True if a referenced row shows that its written key is made of another value than the `wanted` one.
    pub(crate) fn is_of_other_value(&self, (key, row): (&[u8], &str), wanted: &[u8]) -> Result<bool> {
        let Some(field) = self.columns.get(FIELD)?.and_then(|mut noted| noted.pop()) else {
            return Ok(false);
        };
        Ok(match KeyField::of(key, row.as_bytes(), &field) {
            KeyField::Null => true,
            KeyField::Text(text) => text.as_bytes() != wanted,
            KeyField::Other | KeyField::Unknown => false,
        })
    }

    /// Deletes the notes, for a partition whose last row has left.
    pub(crate) fn forget(&mut self) -> Result<()> {
        let keys = self.columns.scan("")?.collect::<Result<Vec<_>>>()?;
        keys.into_iter().try_for_each(|(key, _)| self.columns.delete(key))
    }

    fn is_unchecked(&self) -> Result<bool> {
        Ok(self.columns.get(FITS)?.is_none())
    }

    /// Stops the stage if the keys of the two tables have other numbers of values, or the same names in another order.
    fn check(&mut self, side: &str, key: &[u8], mut names: Vec<String>) -> Result<()> {
        names.resize(values_of(key).map_or(1, |values| values.len()), String::new());
        self.columns.put(side, names)?;
        let Some((foreign, referenced)) = self.columns.get(FOREIGN)?.zip(self.columns.get(REFERENCED)?)
        else {
            return Ok(());
        };
        let places = places_of_namesakes(&foreign, &referenced);
        // Beside keys of one column, an array is only an odd value, which finds no row.
        if referenced.len() == 1 || places.into_iter().eq(0..referenced.len()) {
            return self.columns.put(FITS, Vec::new());
        }
        Err(Error::stop(format!(
            "the foreign key {} can never match the key of the other table, which has {} columns{}: list one field in \
             `by` for each of them",
            self.by.join(", "),
            referenced.len(),
            if foreign.len() == referenced.len() { " in another order" } else { "" }
        )))
    }
}
