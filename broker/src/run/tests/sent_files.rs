//! Tests fetches whose records the kernel sends from segment files.

use millstream_wire::Chunk;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::connection;
use crate::server::frame_limits;

/// Sends a request, and returns the whole answer.
async fn exchange(
    stream: &mut (impl tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin),
    request: &FetchRequest<'static>,
) -> Vec<u8> {
    let sent = encode_request(request, FETCH, 7, Some("test-client")).unwrap().into_bytes();
    stream.write_all(&sent).await.unwrap();
    let length = stream.read_u32().await.unwrap();
    let mut answer = length.to_be_bytes().to_vec();
    answer.resize(4 + length as usize, 0);
    stream.read_exact(&mut answer[4..]).await.unwrap();
    answer
}

#[tokio::test]
async fn every_client_gets_the_same_bytes() {
    let node = Node::start_with(&[("tail.cache.bytes", "0"), ("block.cache.bytes", "0")]).await;
    node.create_topic("t", 1, &[]).await;
    // Batches of these values fill their pages. One with a small last piece would be copied.
    let value = "v".repeat(130_000);
    for count in [1, 3, 2] {
        node.produce("t", batch(&vec![value.as_str(); count])).await;
        node.produce("t", batch(&["small"])).await;
    }
    let request = fetch_request("t", 0, 0);
    let expected = node.client.call(frame_of(&request, FETCH)).await.unwrap().unwrap().concat();
    assert!(expected.len() > 600_000);

    let peer = Peer { takes_files: true, ..node.user("alice") };
    let begun = api::begin(&node.running.broker, &peer, frame_of(&request, FETCH), true).unwrap();
    let chunks = begun.outcome.await.unwrap().unwrap();
    assert!(chunks.iter().any(|chunk| matches!(chunk, Chunk::Opaque(_))), "{chunks:?}");

    let mut plain = TcpStream::connect(node.running.address()).await.unwrap();
    for _ in 0..2 {
        assert!(exchange(&mut plain, &request).await == expected);
    }
    // As with TLS, the kernel can't write to this client itself.
    let (mut client, served) = tokio::io::duplex(1_000);
    let broker = Arc::clone(&node.running.broker);
    let (reader, writer) = tokio::io::split(served);
    let limits = frame_limits(&broker.config);
    let serve = connection::serve(reader, writer, node.user("bob"), broker, limits, CancellationToken::new());
    let fetch = async {
        let answer = exchange(&mut client, &request).await;
        drop(client);
        answer
    };
    let (served, answer) = tokio::join!(serve, fetch);
    served.unwrap();
    assert!(answer == expected);
    node.stop().await;
}
