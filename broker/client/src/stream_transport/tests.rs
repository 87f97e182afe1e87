//! Tests of calls over a stream whose other end is the test.

use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::FutureExt;
use futures_util::future::join;
use tokio::io::DuplexStream;

use super::*;

/// Returns a transport, and the other ends of its streams in the order in which it opens them.
fn transport() -> (StreamTransport<DuplexStream>, mpsc::UnboundedReceiver<DuplexStream>) {
    let (opened, streams) = mpsc::unbounded_channel();
    let open = move || {
        let (ours, theirs) = tokio::io::duplex(64);
        opened.send(theirs).unwrap();
        async { Ok(ours) }.boxed()
    };
    (StreamTransport::new(open, TaskTracker::new()), streams)
}

async fn call(transport: &StreamTransport<DuplexStream>, request: &'static str) -> Result<String, String> {
    let answer = transport.call(Bytes::from_static(request.as_bytes())).await;
    let text = |chunks: Vec<Bytes>| String::from_utf8(chunks.concat()).unwrap();
    answer.map(text).map_err(|error| crate::error::with_causes(&error))
}

async fn expect(stream: &mut DuplexStream, request: &str) {
    let found = read_frame(stream).await.unwrap();
    assert_eq!(found, request.as_bytes());
}

async fn answer(stream: &mut DuplexStream, text: &str) {
    stream.write_u32(text.len().try_into().unwrap()).await.unwrap();
    stream.write_all(text.as_bytes()).await.unwrap();
}

#[tokio::test]
async fn concurrent_calls_are_answered_in_order() {
    let (transport, mut streams) = transport();
    let broker = async {
        let mut stream = streams.recv().await.unwrap();
        for request in ["one", "two", "three"] {
            expect(&mut stream, request).await;
        }
        for text in ["1", "", "3"] {
            answer(&mut stream, text).await;
        }
        stream
    };
    let calls =
        async { tokio::join!(call(&transport, "one"), call(&transport, "two"), call(&transport, "three")) };
    let ((one, two, three), _stream) = join(calls, broker).await;
    assert_eq!([one, two, three], [Ok("1".into()), Ok(String::new()), Ok("3".into())]);
    assert!(streams.try_recv().is_err(), "one stream is enough");
}

#[tokio::test]
async fn a_cancelled_call_does_not_affect_the_next() {
    let (transport, mut streams) = transport();
    let mut stream = {
        let given_up =
            std::pin::pin!(call(&transport, "long, and so written in several pieces: 0123456789 0123456789"));
        let mut stream = tokio::select! {
            _ = given_up => panic!("nobody has answered"),
            stream = streams.recv() => stream.unwrap(),
        };
        // Its first bytes have been sent.
        assert_eq!(stream.read_u32().await.unwrap(), 61);
        stream
    };
    let broker = async {
        let mut rest = [0; 61];
        stream.read_exact(&mut rest).await.unwrap();
        expect(&mut stream, "next").await;
        answer(&mut stream, "for nobody").await;
        answer(&mut stream, "for you").await;
    };
    assert_eq!(join(call(&transport, "next"), broker).await.0, Ok("for you".into()));
}

#[tokio::test]
async fn a_broken_stream_fails_its_calls_and_is_replaced() {
    let (transport, mut streams) = transport();
    let broker = async {
        let mut stream = streams.recv().await.unwrap();
        expect(&mut stream, "one").await;
        expect(&mut stream, "two").await;
        stream.write_all(b"\0\0\0\x09half").await.unwrap();
    };
    let (one, two, ()) = tokio::join!(call(&transport, "one"), call(&transport, "two"), broker);
    assert!(one.as_ref().is_err_and(|error| error.starts_with("reach the broker: ")), "{one:?}");
    assert_eq!(one, two);
    let broker = async {
        let mut stream = streams.recv().await.unwrap();
        expect(&mut stream, "three").await;
        answer(&mut stream, "3").await;
    };
    assert_eq!(join(call(&transport, "three"), broker).await.0, Ok("3".into()));
}

#[tokio::test]
async fn a_refused_connection_is_opened_again_by_the_next_call() {
    let attempts = AtomicUsize::new(0);
    let (opened, mut streams) = mpsc::unbounded_channel();
    let open = move || {
        let is_there = attempts.fetch_add(1, Ordering::Relaxed) > 0;
        let (ours, theirs) = tokio::io::duplex(64);
        opened.send(theirs).unwrap();
        async move { if is_there { Ok(ours) } else { Err(io::ErrorKind::ConnectionRefused.into()) } }.boxed()
    };
    let transport = StreamTransport::new(open, TaskTracker::new());
    assert_eq!(call(&transport, "a").await, Err("reach the broker: connection refused".into()));
    streams.recv().await.unwrap();
    let broker = async {
        let mut stream = streams.recv().await.unwrap();
        expect(&mut stream, "b").await;
        answer(&mut stream, "B").await;
    };
    assert_eq!(join(call(&transport, "b"), broker).await.0, Ok("B".into()));
}

#[tokio::test(start_paused = true)]
async fn a_stream_is_renewed_when_its_pending_calls_are_answered() {
    let (opened, mut streams) = mpsc::unbounded_channel();
    let session = Duration::from_secs(10);
    let open = move || {
        let (stream, theirs) = tokio::io::duplex(64);
        opened.send(theirs).unwrap();
        async move { Ok(Opened { stream, renew_at: Some(Instant::now() + session) }) }.boxed()
    };
    let transport = StreamTransport::renewing(open, TaskTracker::new());
    let later = async {
        tokio::time::sleep(2 * session).await;
        join(call(&transport, "b"), call(&transport, "c")).await
    };
    let broker = async {
        let mut first = streams.recv().await.unwrap();
        expect(&mut first, "a").await;
        tokio::time::sleep(3 * session).await;
        assert!(streams.is_empty(), "b must not overtake a");
        answer(&mut first, "A").await;
        let mut second = streams.recv().await.unwrap();
        for (request, text) in [("b", "B"), ("c", "C")] {
            expect(&mut second, request).await;
            answer(&mut second, text).await;
        }
        assert!(read_frame(&mut first).await.is_err(), "the first stream is closed");
    };
    let (a, (b, c), ()) = tokio::join!(call(&transport, "a"), later, broker);
    assert_eq!([a, b, c], ["A", "B", "C"].map(|text| Ok(text.to_owned())));
}

#[tokio::test]
async fn the_task_ends_with_the_transport() {
    let tasks = TaskTracker::new();
    let open = || std::future::pending::<io::Result<DuplexStream>>().boxed();
    let transport = StreamTransport::new(open, tasks.clone());
    assert!(call(&transport, "a").now_or_never().is_none());
    drop(transport);
    tasks.close();
    tasks.wait().await;
}

#[tokio::test(start_paused = true)]
async fn connecting_to_a_silent_broker_times_out() {
    let open = || std::future::pending::<io::Result<DuplexStream>>().boxed();
    let transport = StreamTransport::new(open, TaskTracker::new());
    let refused = call(&transport, "a").await;
    assert_eq!(refused, Err("reach the broker: the broker does not answer".into()));
}

#[tokio::test]
async fn memory_is_not_allocated_for_a_wrong_length() {
    let frame =
        |bytes: &'static [u8]| async move { read_frame(&mut &*bytes).await.map_err(|error| error.kind()) };
    assert_eq!(frame(b"\0\0\0\x02ab").await, Ok("ab".into()));
    assert_eq!(frame(b"\x08\0\0\0ab").await, Err(io::ErrorKind::UnexpectedEof), "128 MiB at most");
    assert_eq!(frame(b"\x08\0\0\x01ab").await, Err(io::ErrorKind::InvalidData));
}
