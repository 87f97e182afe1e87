//! Caches a value that is computed from the documents of one kind, until these documents change.

use std::sync::Arc;

use parking_lot::RwLock;

use crate::metadata::MetadataImage;

/// See the module. Each request passes the metadata image that it uses, so a change is in force as soon as it is
/// acknowledged.
pub(crate) struct PerImage<T> {
    kind: &'static str,
    current: RwLock<Current<T>>,
}

struct Current<T> {
    image: Option<Arc<MetadataImage>>,
    /// Number of the documents, and their newest version.
    stamp: (usize, u64),
    value: Arc<T>,
}

impl<T: Default> PerImage<T> {
    /// Starts with the default, which stands for no documents.
    pub(crate) fn new(kind: &'static str) -> Self {
        Self { kind, current: RwLock::new(Current { image: None, stamp: (0, 0), value: Arc::default() }) }
    }

    /// Returns the value for an image. Calls `make` only if the documents have changed.
    pub(crate) fn get(&self, image: &Arc<MetadataImage>, make: impl FnOnce(&MetadataImage) -> T) -> Arc<T> {
        {
            let current = self.current.read();
            if current.image.as_ref().is_some_and(|known| Arc::ptr_eq(known, image)) {
                return Arc::clone(&current.value);
            }
        }
        let stamp = (image.documents(self.kind).count(), image.newest_document(self.kind));
        let mut current = self.current.write();
        if current.stamp != stamp {
            current.value = Arc::new(make(image));
            current.stamp = stamp;
        }
        current.image = Some(Arc::clone(image));
        Arc::clone(&current.value)
    }
}
