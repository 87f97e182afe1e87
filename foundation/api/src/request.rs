//! Requests to a route, which carry the types of its parameters, its body and its response.

use std::marker::PhantomData;
use std::ops::Deref;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    Get,
    Post,
    Put,
    Delete,
}

/// No query parameters, no body, or a response without a body. Clients send it as `{}`.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Empty {}

/// A body that is a WebAssembly component.
#[derive(Debug)]
pub struct Component;

/// A response in plain text.
#[derive(Debug)]
pub struct Text;

/// A response that goes on, with a `T` as JSON on each line that is not empty.
#[derive(Debug)]
pub struct Lines<T>(PhantomData<T>);

/// The method and the path of a request that takes the parameters `Q` and the body `B`, and is answered with `R`.
#[derive(Debug)]
pub struct Request<Q, B, R> {
    pub method: Method,
    /// Includes the query.
    pub path: String,
    types: PhantomData<fn(Q, B) -> R>,
}

impl<Q, B, R> Request<Q, B, R> {
    pub(crate) fn new(method: Method, path: String) -> Self {
        Self { method, path, types: PhantomData }
    }

    /// Adds the query parameters.
    pub fn query(self, parameters: &Q) -> Request<Empty, B, R>
    where
        Q: Serialize,
    {
        let query = serde_urlencoded::to_string(parameters).expect("parameters are texts and numbers");
        let separator = if query.is_empty() { "" } else { "?" };
        Request::new(self.method, format!("{}{separator}{query}", self.path))
    }

    /// Keeps the JSON of the response beside its fields.
    pub fn with_json(self) -> Request<Q, B, WithJson<R>> {
        Request::new(self.method, self.path)
    }
}

/// A response that is serialized as it was received: with the fields of a later release, and without those that an
/// earlier one lacks.
#[derive(Debug)]
pub struct WithJson<T> {
    json: Value,
    typed: T,
}

impl<T: Serialize + Clone + PartialEq> WithJson<T> {
    /// Lets `change` work on the response. If it has changed, only the fields of this release are serialized.
    pub fn change<R>(&mut self, change: impl FnOnce(&mut T) -> R) -> R {
        let before = self.typed.clone();
        let result = change(&mut self.typed);
        if self.typed != before {
            self.json = serde_json::to_value(&self.typed).expect("a response is JSON");
        }
        result
    }
}

impl<T> Deref for WithJson<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.typed
    }
}

impl<T> Serialize for WithJson<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.json.serialize(serializer)
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for WithJson<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = Value::deserialize(deserializer)?;
        let typed = T::deserialize(&json).map_err(D::Error::custom)?;
        Ok(Self { json, typed })
    }
}

/// Encodes a name as a segment of a URL's path.
pub fn path_segment(name: &str) -> String {
    const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(name, ENCODED).collect()
}
