//! SaslAuthenticate: takes a message of the mechanism that the client has chosen, and returns the broker's.

use millstream_wire::ErrorCode;
use millstream_wire::sasl_authenticate_request::SaslAuthenticateRequest;
use millstream_wire::sasl_authenticate_response::SaslAuthenticateResponse;

use crate::api::{Needs, RequestContext};
use crate::security::{AuthenticationError, Step};

/// It comes before the client is known.
pub(in crate::api) const NEEDS: Needs = &[];

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: SaslAuthenticateRequest<'_>,
) -> SaslAuthenticateResponse<'static> {
    let peer = &context.peer;
    let stepped = match &peer.listener {
        Some(listener) => {
            let image = context.broker.metadata.image();
            listener.authentication.step(&peer.session, &image, &request.auth_bytes).await
        }
        None => Err(AuthenticationError::NotExpected),
    };
    match stepped {
        Ok(Step { message, lifetime }) => SaslAuthenticateResponse {
            auth_bytes: message.into(),
            session_lifetime_ms: lifetime
                .map_or(0, |time| i64::try_from(time.as_millis()).unwrap_or(i64::MAX)),
            ..Default::default()
        },
        Err(error) => {
            let error_code = match &error {
                AuthenticationError::NotExpected | AuthenticationError::NoHandshake => {
                    ErrorCode::ILLEGAL_SASL_STATE
                }
                _ => ErrorCode::SASL_AUTHENTICATION_FAILED,
            };
            context.count_error(error_code);
            peer.session.fail(&error);
            let error_message = Some(error.answer().into());
            SaslAuthenticateResponse { error_code, error_message, ..Default::default() }
        }
    }
}
