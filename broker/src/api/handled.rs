//! The results that a `handle` may return.

use millstream_wire::{ErrorCode, ErrorResponse, Response};

use super::{Refused, RequestContext};

/// A response, or an error of the whole request. The error is counted, and answered with an otherwise empty response.
pub(super) trait Handled<R> {
    fn into_response(self, context: &RequestContext) -> R;
}

impl<R: Response<'static>> Handled<R> for R {
    fn into_response(self, _: &RequestContext) -> R {
        self
    }
}

impl<R: ErrorResponse> Handled<R> for Result<R, Refused> {
    fn into_response(self, context: &RequestContext) -> R {
        self.unwrap_or_else(|(code, message)| refusal(context, code, Some(message)))
    }
}

impl<R: ErrorResponse> Handled<R> for Result<R, ErrorCode> {
    fn into_response(self, context: &RequestContext) -> R {
        self.unwrap_or_else(|code| refusal(context, code, None))
    }
}

fn refusal<R: ErrorResponse>(context: &RequestContext, code: ErrorCode, message: Option<String>) -> R {
    let mut response = R::default();
    response.set_error(context.count_error(code), message);
    response
}
