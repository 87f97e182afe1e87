//! Granted files in memory, which change while a plugin waits.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use crate::{Error, Result};

/// An open file. It can still be read after it was renamed or replaced.
#[derive(Clone, Debug, Default)]
pub(crate) struct File(Rc<RefCell<Vec<u8>>>);

/// The files of a test, by the names under which they are granted.
#[derive(Debug, Default)]
pub struct Files(BTreeMap<String, Option<File>>);

impl Files {
    /// Creates a file. An older file with this name stays readable where it is open.
    pub fn create(&mut self, name: &str, content: impl Into<Vec<u8>>) {
        self.0.insert(name.to_owned(), Some(File(Rc::new(RefCell::new(content.into())))));
    }

    /// Appends to the end of a file.
    pub fn append(&mut self, name: &str, content: impl AsRef<[u8]>) {
        self.file(name).0.borrow_mut().extend_from_slice(content.as_ref());
    }

    /// Renames a file. The old name stays granted, but no file has it.
    pub fn rename(&mut self, from: &str, to: &str) {
        let file = self.0.insert(from.to_owned(), None).flatten();
        self.0.insert(to.to_owned(), file);
    }

    /// Empties a file, which stays the same file.
    pub fn truncate(&mut self, name: &str) {
        self.file(name).0.borrow_mut().clear();
    }

    fn file(&mut self, name: &str) -> &File {
        self.0.entry(name.to_owned()).or_default().get_or_insert_default()
    }
}

pub(crate) fn open_file(name: &str) -> Result<File> {
    let file = super::HOST.with_borrow(|host| host.files.0.get(name).cloned());
    let file = file.ok_or_else(|| Error::stop(format!("the test grants no file {name:?}")))?;
    file.ok_or_else(|| Error::retry(format!("the file {name:?} is not there")))
}

pub(crate) fn file_size(file: &File) -> Result<u64> {
    Ok(file.0.borrow().len() as u64)
}

pub(crate) fn read_open_file(file: &File, offset: u64, max: u32) -> Result<Vec<u8>> {
    let bytes = file.0.borrow();
    let start = usize::try_from(offset).unwrap_or(usize::MAX).min(bytes.len());
    let end = start.saturating_add(max as usize).min(bytes.len());
    Ok(bytes[start..end].to_vec())
}
