//! Ties the signature of a handler to the types of its route, from which the OpenAPI document is derived. A handler
//! that reads or returns another type does not compile.

use std::marker::PhantomData;

use axum::body::Bytes;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use millstream_api::records::RecordsBody;
use millstream_api::request::{Component, Empty, Lines, Text};
use millstream_api::route::Endpoint;
use millstream_api::users::LoginRequest;

use super::extract::{JsonBody, Path, Query};
use super::{AdminParts, Caller};

/// A handler, with the arguments `Args`, that has the types of the route `E`.
#[diagnostic::on_unimplemented(message = "this handler does not have the types of the route `{E}`")]
pub(super) trait Handles<E, Args> {}

macro_rules! handles {
    ($($argument:ident),*) => {
        impl<E: Endpoint, F, Answer, $($argument),*> Handles<E, ($($argument,)*)> for F
        where
            F: FnOnce($($argument),*) -> Answer,
            Answer: Future<Output: Responds<E::Response>>,
            $($argument: Reads<E::Query, E::Body>,)*
        {
        }
    };
}

handles!();
handles!(A1);
handles!(A1, A2);
handles!(A1, A2, A3);
handles!(A1, A2, A3, A4);
handles!(A1, A2, A3, A4, A5);

/// An argument of a handler whose route has the query `Q` and the body `B`.
pub(super) trait Reads<Q, B> {}

impl<Q, B> Reads<Q, B> for AdminParts {}
impl<Q, B> Reads<Q, B> for Caller {}
impl<Q, B, T> Reads<Q, B> for Option<Extension<T>> {}
impl<Q, B, T> Reads<Q, B> for Path<T> {}
impl<Q, B> Reads<Q, B> for HeaderMap {}
impl<Q, B> Reads<Q, B> for Query<Q> {}
impl<Q, B> Reads<Q, B> for JsonBody<B> {}
impl<Q> Reads<Q, Component> for Bytes {}
impl<Q> Reads<Q, RecordsBody> for Bytes {}
/// The body of a login may be empty.
impl<Q> Reads<Q, LoginRequest> for Bytes {}

/// The result of a handler whose route has the response `R`.
pub(super) trait Responds<R>: IntoResponse {}

impl<R> Responds<R> for Json<R> where Self: IntoResponse {}
/// With a status or with headers.
impl<R, Head> Responds<R> for (Head, Json<R>) where Self: IntoResponse {}
impl<R, T: Responds<R>, Error: IntoResponse> Responds<R> for Result<T, Error> {}
impl<R> Responds<R> for Encoded<R> {}
impl Responds<Empty> for StatusCode {}
impl Responds<Text> for &'static str {}
impl Responds<Text> for Response {}
impl<T> Responds<Lines<T>> for Response {}

/// A response that was made of an `R`, or of an error.
pub(super) struct Encoded<R>(Response, PhantomData<fn() -> R>);

impl<R> Encoded<R> {
    pub(super) fn new(answer: impl Responds<R>) -> Self {
        Self(answer.into_response(), PhantomData)
    }

    /// Changes the response, which must keep its form.
    pub(super) async fn map<F: Future<Output = Response>>(self, change: impl FnOnce(Response) -> F) -> Self {
        Self(change(self.0).await, PhantomData)
    }
}

impl<R> IntoResponse for Encoded<R> {
    fn into_response(self) -> Response {
        self.0
    }
}
