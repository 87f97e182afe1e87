//! Encodes and decodes whole frames and records: a body after its header, or a message after its version.

use std::borrow::Cow;

use bytes::Bytes;

use crate::request_header::RequestHeader;
use crate::response_header::ResponseHeader;
use crate::{AnyResponse, ApiKey, Chunk, CoordinatorKey, DecodeError, EncodeError, Frame, FrameWriter};
use crate::{Message, Reader, Request, Response};

/// Reads a request's header, so that the reader is at the body. The API key must be known. The version may be one that
/// is not served, because every version of ApiVersions needs a response.
pub fn decode_request_header<'a>(
    reader: &mut Reader<'a>,
) -> Result<(ApiKey, RequestHeader<'a>), DecodeError> {
    let mut peek = reader.clone();
    let key = ApiKey::try_from(peek.read_i16("RequestHeader.RequestApiKey")?)?;
    let version = peek.read_i16("RequestHeader.RequestApiVersion")?;
    let header = RequestHeader::decode(reader, key.request_header_version(version))?;
    Ok((key, header))
}

/// Reads a response's header, so that the reader is at the body.
pub fn decode_response_header(
    reader: &mut Reader<'_>,
    key: ApiKey,
    version: i16,
) -> Result<ResponseHeader, DecodeError> {
    ResponseHeader::decode(reader, key.response_header_version(version))
}

/// Encodes a request as a frame, with its length and its header.
pub fn encode_request<'a, R: Request<'a>>(
    request: &R,
    version: i16,
    correlation_id: i32,
    client_id: Option<&str>,
) -> Result<Frame, EncodeError> {
    let mut writer = FrameWriter::new();
    let header = RequestHeader {
        request_api_key: R::API_KEY.into(),
        request_api_version: version,
        correlation_id,
        client_id: client_id.map(Cow::Borrowed),
    };
    header.encode(&mut writer, R::API_KEY.request_header_version(version))?;
    request.encode(&mut writer, version)?;
    writer.into_frame()
}

/// Encodes a response as a frame, with its length and its header.
pub fn encode_response<'a, R: Response<'a>>(
    response: &R,
    version: i16,
    correlation_id: i32,
) -> Result<Frame, EncodeError> {
    let mut writer = begin_response(R::API_KEY, version, correlation_id)?;
    response.encode(&mut writer, version)?;
    writer.into_frame()
}

/// Does the same as [`encode_response`] for a response whose records may not be in memory.
pub fn encode_response_chunks<'a, R: Response<'a>>(
    response: &R,
    version: i16,
    correlation_id: i32,
) -> Result<Vec<Chunk>, EncodeError> {
    let mut writer = begin_response(R::API_KEY, version, correlation_id)?;
    response.encode(&mut writer, version)?;
    writer.into_chunks()
}

impl AnyResponse<'_> {
    /// Encodes the response as a frame, with its length and its header.
    pub fn encode_frame(&self, version: i16, correlation_id: i32) -> Result<Frame, EncodeError> {
        let mut writer = begin_response(self.api_key(), version, correlation_id)?;
        self.encode(&mut writer, version)?;
        writer.into_frame()
    }
}

fn begin_response(key: ApiKey, version: i16, correlation_id: i32) -> Result<FrameWriter, EncodeError> {
    let mut writer = FrameWriter::new();
    ResponseHeader { correlation_id }.encode(&mut writer, key.response_header_version(version))?;
    Ok(writer)
}

/// Encodes a message after two bytes of version: a subscription, an assignment, or the value of a record.
pub fn encode_versioned<'a, M: Message<'a>>(message: &M, version: i16) -> Result<Bytes, EncodeError> {
    let mut writer = FrameWriter::new();
    writer.write_i16(version);
    message.encode(&mut writer, version)?;
    Ok(writer.into_body())
}

/// Reads a message after its version, and returns both. Bytes after the message are ignored.
pub fn decode_versioned<'a, M: Message<'a>>(bytes: &'a [u8]) -> Result<(i16, M), DecodeError> {
    let mut reader = Reader::new(bytes);
    let version = reader.read_i16(M::NAME)?;
    Ok((version, M::decode(&mut reader, version)?))
}

/// Like [`decode_versioned`], but reads a later version as the newest one that is known. The messages of the consumer
/// protocol allow this.
pub fn decode_versioned_forward<'a, M: Message<'a>>(bytes: &'a [u8]) -> Result<(i16, M), DecodeError> {
    let mut reader = Reader::new(bytes);
    let version = reader.read_i16(M::NAME)?;
    Ok((version, M::decode(&mut reader, version.min(M::VERSION_MAX))?))
}

/// Encodes the key of a coordinator's record, after two bytes of type.
pub fn encode_coordinator_key<'a, K: CoordinatorKey<'a>>(key: &K) -> Result<Bytes, EncodeError> {
    let mut writer = FrameWriter::new();
    writer.write_i16(K::RECORD_TYPE);
    key.encode(&mut writer, K::VERSION_MIN)?;
    Ok(writer.into_body())
}

/// Returns the type of the record that has this key. Compare it with [`CoordinatorKey::RECORD_TYPE`].
pub fn coordinator_record_type(key: &[u8]) -> Result<i16, DecodeError> {
    Reader::new(key).read_i16("CoordinatorKey.RecordType")
}

/// Reads a key of the type that [`coordinator_record_type`] has returned.
pub fn decode_coordinator_key<'a, K: CoordinatorKey<'a>>(key: &'a [u8]) -> Result<K, DecodeError> {
    let mut reader = Reader::new(key);
    reader.read_i16(K::NAME)?;
    K::decode(&mut reader, K::VERSION_MIN)
}
