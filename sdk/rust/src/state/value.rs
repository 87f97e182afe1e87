//! The values of stores.

use std::ops::Deref;

use serde::Serialize;
use serde::de::DeserializeOwned;

/// A value of a store: any type with serde's traits, which is JSON text in the store, or [`Bytes`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` can't be a value of a store",
    note = "derive `Clone`, `serde::Serialize` and `serde::Deserialize` for it"
)]
pub trait Value: Clone + 'static {
    /// Returns the bytes for the store, or why there are none.
    fn encode(&self) -> Result<Vec<u8>, String>;

    /// Reads the bytes of the store.
    fn decode(bytes: &[u8]) -> Result<Self, String>;

    /// Like `decode`, but adds the names of the JSON fields that the type ignores to `ignored`.
    #[doc(hidden)]
    fn decode_watched<'a>(bytes: &'a [u8], _ignored: &mut Vec<&'a [u8]>) -> Result<Self, String> {
        Self::decode(bytes)
    }
}

impl<T: Serialize + DeserializeOwned + Clone + 'static> Value for T {
    fn encode(&self) -> Result<Vec<u8>, String> {
        serde_json::to_vec(self).map_err(|error| error.to_string())
    }

    fn decode(bytes: &[u8]) -> Result<Self, String> {
        serde_json::from_slice(bytes).map_err(|error| error.to_string())
    }

    fn decode_watched<'a>(bytes: &'a [u8], ignored: &mut Vec<&'a [u8]>) -> Result<Self, String> {
        super::watched::read(bytes, ignored).map_err(|error| error.to_string())
    }
}

/// A value that is kept as it is, without JSON: `State<Bytes>`. A `State<Vec<u8>>` would be a JSON array of numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bytes(pub Vec<u8>);

impl Value for Bytes {
    fn encode(&self) -> Result<Vec<u8>, String> {
        Ok(self.0.clone())
    }

    fn decode(bytes: &[u8]) -> Result<Self, String> {
        Ok(Self(bytes.to_vec()))
    }
}

impl Deref for Bytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl<B: AsRef<[u8]> + ?Sized> From<&B> for Bytes {
    fn from(bytes: &B) -> Self {
        Self(bytes.as_ref().to_vec())
    }
}
