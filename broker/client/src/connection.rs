//! Sends typed requests and parses their answers, at a version that both sides support.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use millstream_wire::api_versions_request::ApiVersionsRequest;
use millstream_wire::{
    Api, ApiKey, DecodeError, EncodeError, ErrorCode, Message, Reader, Request, decode_response_header,
    encode_request,
};

use super::transport::{Transport, TransportError};
use super::turn::Turn;
use super::versions::{OfferedVersions, TransactionProtocol, VersionError};

/// How long an answer may take, in addition to the time for which the request lets the broker wait.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The size of the length field in front of a frame, which the transport writes itself.
const LENGTH_PREFIX_BYTES: usize = 4;

/// The version of ApiVersions whose answer can be parsed from any broker.
const API_VERSIONS_FALLBACK: i16 = 0;

const CLIENT_SOFTWARE_NAME: &str = "millstream";

/// The reason why a request has no valid answer.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    #[error(transparent)]
    Transport(#[from] TransportError),
    #[error("get an answer to {key} within {} s", timeout.as_secs())]
    Timeout { key: ApiKey, timeout: Duration },
    #[error(transparent)]
    Version(#[from] VersionError),
    #[error("encode a {key} request")]
    Encode {
        key: ApiKey,
        #[source]
        source: EncodeError,
    },
    #[error("decode a {key} answer")]
    Decode {
        key: ApiKey,
        #[source]
        source: DecodeError,
    },
    #[error("match an answer to {key}: its correlation id is {found} instead of {expected}")]
    Correlation { key: ApiKey, expected: i32, found: i32 },
    #[error("learn which API versions the broker supports: {0}")]
    ApiVersions(ErrorCode),
}

/// The limits of one call. A duration alone is a timeout.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CallLimits {
    pub(crate) timeout: Duration,
    /// Limits the version of a request that belongs to a transaction.
    pub(crate) protocol: TransactionProtocol,
}

impl From<Duration> for CallLimits {
    fn from(timeout: Duration) -> Self {
        Self { timeout, protocol: TransactionProtocol::Implicit }
    }
}

/// A transport to a broker, with the versions that the broker supports.
pub(crate) struct Connection {
    transport: Box<dyn Transport>,
    client_id: String,
    correlation_id: AtomicI32,
    versions: OnceLock<OfferedVersions>,
    negotiating: Turn,
}

impl Connection {
    pub(crate) fn new(transport: Box<dyn Transport>, client_id: &str) -> Self {
        Self {
            transport,
            client_id: client_id.to_owned(),
            correlation_id: AtomicI32::new(0),
            versions: OnceLock::new(),
            negotiating: Turn::default(),
        }
    }

    /// Sends a request and parses its answer. `read` converts the response, which borrows from the frame. It also
    /// gets the frame, so that it can share parts of it without a copy.
    pub(crate) async fn call_within<'r, R: Request<'r>, O>(
        &self,
        CallLimits { timeout, protocol }: CallLimits,
        request: &R,
        read: impl FnOnce(<R::Api as Api>::Response<'_>, &Bytes) -> O,
    ) -> Result<O, CallError> {
        let version =
            self.versions_for(R::API_KEY).await?.choose(R::API_KEY)?.min(protocol.version_max(R::API_KEY));
        self.call_at(version, timeout, request, read).await
    }

    /// Returns an error if the broker offers no version of an API that the client supports.
    pub(crate) async fn check_offered(&self, key: ApiKey) -> Result<(), CallError> {
        self.versions().await?.choose(key)?;
        Ok(())
    }

    pub(crate) async fn versions(&self) -> Result<&OfferedVersions, CallError> {
        self.versions_for(ApiKey::ApiVersions).await
    }

    async fn versions_for(&self, key: ApiKey) -> Result<&OfferedVersions, CallError> {
        if let Some(offered) = self.versions.get() {
            return Ok(offered);
        }
        let _turn = match key {
            // A batch must not overtake an earlier one. Only one writer uses this connection, and polls all its calls.
            ApiKey::Produce => self.negotiating.wait_up_to(REQUEST_TIMEOUT).await,
            _ => self.negotiating.wait().await,
        };
        match self.versions.get() {
            Some(offered) => Ok(offered),
            None => self.negotiate().await.map(|offered| self.versions.get_or_init(|| offered)),
        }
    }

    async fn negotiate(&self) -> Result<OfferedVersions, CallError> {
        let request = ApiVersionsRequest {
            client_software_name: CLIENT_SOFTWARE_NAME.into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
            ..Default::default()
        };
        let read = |response: <<ApiVersionsRequest<'_> as Request<'_>>::Api as Api>::Response<'_>,
                    _: &Bytes| (response.error_code, OfferedVersions::new(&response));
        for version in [3, API_VERSIONS_FALLBACK] {
            // A broker that does not support our version answers in version 0, whose error code comes first.
            let answer = self.call_raw(version, REQUEST_TIMEOUT, &request).await?;
            let key = ApiKey::ApiVersions;
            let body = self.body(&answer, key, version)?;
            let code = Reader::new(body).read_error_code("ApiVersionsResponse.ErrorCode");
            let code = code.map_err(|source| CallError::Decode { key, source })?;
            if code == ErrorCode::UNSUPPORTED_VERSION && version != API_VERSIONS_FALLBACK {
                continue;
            }
            let (code, offered) = decode::<ApiVersionsRequest<'_>, _>(body, version, &answer.frame, read)?;
            if code.is_error() {
                return Err(CallError::ApiVersions(code));
            }
            return Ok(offered);
        }
        Err(CallError::ApiVersions(ErrorCode::UNSUPPORTED_VERSION))
    }

    /// Sends a request in this version, without asking the broker for its versions.
    pub(crate) async fn call_at<'r, R: Request<'r>, O>(
        &self,
        version: i16,
        timeout: Duration,
        request: &R,
        read: impl FnOnce(<R::Api as Api>::Response<'_>, &Bytes) -> O,
    ) -> Result<O, CallError> {
        let answer = self.call_raw(version, timeout, request).await?;
        let body = self.body(&answer, R::API_KEY, version)?;
        decode::<R, O>(body, version, &answer.frame, read)
    }

    async fn call_raw<'r, R: Request<'r>>(
        &self,
        version: i16,
        timeout: Duration,
        request: &R,
    ) -> Result<Answer, CallError> {
        let key = R::API_KEY;
        let correlation_id = self.correlation_id.fetch_add(1, Ordering::Relaxed);
        let frame = encode_request(request, version, correlation_id, Some(&self.client_id));
        let frame = frame.map_err(|source| CallError::Encode { key, source })?;
        let request = frame.into_bytes().slice(LENGTH_PREFIX_BYTES..);
        let chunks = tokio::time::timeout(timeout, self.transport.call(request)).await;
        let chunks = chunks.map_err(|_| CallError::Timeout { key, timeout })??;
        Ok(Answer { correlation_id, frame: in_one_piece(chunks) })
    }

    /// Checks the header of the answer, and returns the bytes after it.
    fn body<'a>(&self, answer: &'a Answer, key: ApiKey, version: i16) -> Result<&'a [u8], CallError> {
        let mut reader = Reader::new(&answer.frame);
        let header = decode_response_header(&mut reader, key, version);
        let found = header.map_err(|source| CallError::Decode { key, source })?.correlation_id;
        let expected = answer.correlation_id;
        if found != expected {
            return Err(CallError::Correlation { key, expected, found });
        }
        Ok(reader.rest())
    }
}

/// A received frame, and the correlation id of its request.
struct Answer {
    correlation_id: i32,
    frame: Bytes,
}

fn decode<'r, R: Request<'r>, O>(
    body: &[u8],
    version: i16,
    frame: &Bytes,
    read: impl FnOnce(<R::Api as Api>::Response<'_>, &Bytes) -> O,
) -> Result<O, CallError> {
    let response = <R::Api as Api>::Response::decode(&mut Reader::new(body), version);
    let response = response.map_err(|source| CallError::Decode { key: R::API_KEY, source })?;
    Ok(read(response, frame))
}

/// Joins the chunks, because decoding needs one slice. A broker in this process answers a Fetch in chunks that share
/// its cache. This is the only copy of records on their way to a stage, and it releases the cache.
fn in_one_piece(mut chunks: Vec<Bytes>) -> Bytes {
    if chunks.len() == 1 { chunks.remove(0) } else { chunks.concat().into() }
}
