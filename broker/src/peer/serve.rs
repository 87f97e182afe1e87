//! Serves the connections of other brokers.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;

use super::message::{
    Accepted, Call as _, FRAME_BYTES_MAX, HELLO_BYTES_MAX, Hello, MessageError, PRIVATE_API_KEY_MIN,
    RequestHeader, VERSION, Welcome, read_frame, response, split_request, write_frame,
};
use super::transport::BoxedStream;
use crate::codec;
use crate::refusals::Refusal;

/// Longest wait for a peer's hello.
const HELLO_TIME_MAX: Duration = Duration::from_secs(5);

/// The result of a request.
pub(crate) enum Answer {
    /// A value of the codec.
    Value(Vec<u8>),
    /// The connection is used for another protocol from then on: replication, or that of a Kafka client.
    Attached(Attached),
}

/// Serves the rest of a connection.
pub(crate) type Attached = Box<dyn FnOnce(BoxedStream) -> BoxFuture<'static, ()> + Send>;

/// Answers the requests of other brokers. An error is sent to the peer.
pub(crate) trait Service: Send + Sync + 'static {
    /// Accepts a peer, or returns the reason to refuse it.
    fn greet(&self, hello: &Hello) -> Result<Welcome, String>;

    /// `body` is an encoded value of the codec.
    fn answer(
        &self,
        peer: &Hello,
        api_key: i16,
        body: &[u8],
    ) -> impl Future<Output = Result<Answer, String>> + Send;

    /// Answers a first request that needs no hello, after which the connection ends. Returns `None` for all others.
    fn answer_without_hello(
        &self,
        _api_key: i16,
        _body: &[u8],
    ) -> impl Future<Output = Option<Result<Vec<u8>, String>>> + Send {
        std::future::ready(None)
    }

    /// Called when a connection of this peer has ended. The peer may have crashed.
    fn lost(&self, peer: &Hello);
}

/// Serves a connection until the peer closes it. A client that is not a broker gets an error response; the returned
/// error names its protocol.
pub(crate) async fn serve(mut stream: BoxedStream, service: Arc<impl Service>) -> Result<(), MessageError> {
    let first = timeout(HELLO_TIME_MAX, read_frame(&mut stream, HELLO_BYTES_MAX)).await;
    let frame = match first {
        Ok(Ok(Some(frame))) => frame,
        Ok(Err(MessageError::Length(declared))) => {
            let refusal = Refusal::of_first_bytes(declared.to_be_bytes());
            return refusal.map_or(Ok(()), |refusal| Err(MessageError::NoBroker(refusal)));
        }
        _ => return Ok(()),
    };
    let (header, body) = split_request(&frame)?;
    if check(header).is_ok()
        && let Some(answer) = service.answer_without_hello(header.api_key, body).await
    {
        return write_frame(&mut stream, &response(header.correlation_id, &answer)).await;
    }
    let greeted = match check(header).and_then(|()| hello(header, body)) {
        Ok(hello) => service.greet(&hello).map(|welcome| (hello, welcome)),
        Err(reason) => Err(reason),
    };
    let answer = match &greeted {
        Ok((_, welcome)) => Ok(codec::encode(welcome)?),
        Err(reason) => Err(reason.clone()),
    };
    write_frame(&mut stream, &response(header.correlation_id, &answer)).await?;
    let Ok((peer, _)) = greeted else {
        return match header.api_key < PRIVATE_API_KEY_MIN {
            true => Err(MessageError::NoBroker(Refusal::KafkaClient)),
            false => Ok(()),
        };
    };
    let served = requests(stream, &peer, &*service).await;
    service.lost(&peer);
    served
}

/// Tells a broker the reason why its connection is refused. Other clients get no answer.
pub(super) async fn refuse(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    reason: &str,
) -> Result<(), MessageError> {
    let first = timeout(HELLO_TIME_MAX, read_frame(&mut stream, HELLO_BYTES_MAX)).await;
    let Ok(Ok(Some(frame))) = first else { return Ok(()) };
    let (header, _) = split_request(&frame)?;
    match header.api_key {
        PRIVATE_API_KEY_MIN.. => {
            let refusal = response(header.correlation_id, &Err(reason.to_owned()));
            write_frame(&mut stream, &refusal).await
        }
        _ => Ok(()),
    }
}

async fn requests(mut stream: BoxedStream, peer: &Hello, service: &impl Service) -> Result<(), MessageError> {
    while let Some(frame) = read_frame(&mut stream, FRAME_BYTES_MAX).await? {
        let (header, body) = split_request(&frame)?;
        let answer = match check(header) {
            Ok(()) => service.answer(peer, header.api_key, body).await,
            Err(reason) => Err(reason),
        };
        let answer = match answer {
            Ok(Answer::Value(value)) => Ok(value),
            Ok(Answer::Attached(attached)) => {
                let accepted = Ok(codec::encode(&Accepted)?);
                write_frame(&mut stream, &response(header.correlation_id, &accepted)).await?;
                attached(stream).await;
                return Ok(());
            }
            Err(reason) => Err(reason),
        };
        write_frame(&mut stream, &response(header.correlation_id, &answer)).await?;
    }
    Ok(())
}

fn check(header: RequestHeader) -> Result<(), String> {
    let RequestHeader { api_key, version, .. } = header;
    match version == VERSION {
        true => Ok(()),
        false => Err(format!("request {api_key} has version {version}, this broker knows {VERSION}")),
    }
}

fn hello(header: RequestHeader, body: &[u8]) -> Result<Hello, String> {
    if header.api_key != Hello::API_KEY {
        return Err(format!("the first request is {}, not a hello", header.api_key));
    }
    codec::decode(body).map_err(|error| format!("the hello can't be read: {error}"))
}
