//! Reads the path, the query and the body of a request. axum's own extractors refuse with plain text, these with JSON.

use std::convert::Infallible;

use axum::extract::{self, FromRequest, FromRequestParts, Request};
use axum::http::request::Parts;
use serde::de::DeserializeOwned;

use super::gate::Caller;
use super::{AdminParts, Refused};

pub(super) struct Path<T>(pub(super) T);

impl<S: Send + Sync, T: DeserializeOwned + Send> FromRequestParts<S> for Path<T> {
    type Rejection = Refused;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Refused> {
        let read = extract::Path::<T>::from_request_parts(parts, state).await;
        read.map(|read| Self(read.0)).map_err(|error| Refused(error.status(), error.body_text()))
    }
}

pub(super) struct Query<T>(pub(super) T);

impl<S: Send + Sync, T: DeserializeOwned> FromRequestParts<S> for Query<T> {
    type Rejection = Refused;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Refused> {
        let read = extract::Query::<T>::from_request_parts(parts, state).await;
        read.map(|read| Self(read.0)).map_err(|error| Refused(error.status(), error.body_text()))
    }
}

pub(super) struct JsonBody<T>(pub(super) T);

impl<S: Send + Sync, T: DeserializeOwned> FromRequest<S> for JsonBody<T> {
    type Rejection = Refused;

    async fn from_request(request: Request, state: &S) -> Result<Self, Refused> {
        let read = extract::Json::<T>::from_request(request, state).await;
        read.map(|read| Self(read.0)).map_err(|error| Refused(error.status(), error.body_text()))
    }
}

impl FromRequestParts<AdminParts> for AdminParts {
    type Rejection = Infallible;

    async fn from_request_parts(_: &mut Parts, node: &Self) -> Result<Self, Infallible> {
        Ok(node.clone())
    }
}

impl FromRequestParts<AdminParts> for Caller {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &AdminParts) -> Result<Self, Infallible> {
        Ok(parts.extensions.remove().expect("the gate adds the caller to each request"))
    }
}
