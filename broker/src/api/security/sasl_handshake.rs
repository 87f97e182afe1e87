//! SaslHandshake: chooses the mechanism by which the client authenticates.

use millstream_wire::ErrorCode;
use millstream_wire::sasl_handshake_request::SaslHandshakeRequest;
use millstream_wire::sasl_handshake_response::SaslHandshakeResponse;

use crate::api::{Needs, RequestContext};
use crate::security::AuthenticationError;

/// It comes before the client is known.
pub(in crate::api) const NEEDS: Needs = &[];

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: SaslHandshakeRequest<'_>,
) -> SaslHandshakeResponse<'static> {
    let session = &context.peer.session;
    let error_code = match session.choose(&request.mechanism) {
        Ok(()) => ErrorCode::NONE,
        Err(error) => {
            session.fail(&error);
            context.count_error(match error {
                AuthenticationError::Mechanism(_) => ErrorCode::UNSUPPORTED_SASL_MECHANISM,
                _ => ErrorCode::ILLEGAL_SASL_STATE,
            })
        }
    };
    SaslHandshakeResponse { error_code, mechanisms: session.mechanisms().map(Into::into).collect() }
}
