//! Tests writes to real sockets.

use super::*;

use std::fs::File;
use std::io::Write;
use std::time::Duration;

use bytes::Bytes;
use millstream_wire::Opaque;
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;

const IDLE_MAX: Duration = Duration::from_secs(600);
const LIMITS: StallLimits<'_> = StallLimits { idle_max: IDLE_MAX, budgets: [None; 2] };
/// More than two sockets buffer.
const FILE_BYTES: usize = 48 << 20;

/// Returns the two ends of a connection.
async fn connected() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    (near, listener.accept().await.unwrap().0)
}

/// Returns a file, and its contents.
fn file() -> (Arc<File>, Vec<u8>) {
    let contents: Vec<u8> = (0..FILE_BYTES).map(|at| (at / 1_000) as u8).collect();
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(&contents).unwrap();
    (Arc::new(file), contents)
}

fn part(file: &Arc<File>, offset: usize, length: usize) -> Chunk {
    let part = FilePart::of_file(Arc::clone(file), offset as u64, length);
    Chunk::Opaque(Opaque::new(length, Arc::new(part)))
}

#[tokio::test]
async fn a_slow_peer_gets_all_bytes_in_order() {
    let ((file, contents), (near, mut far)) = (file(), connected().await);
    let small = |byte: u8| Chunk::Memory(Bytes::from(vec![byte; 100]));
    let mut chunks =
        vec![small(1), part(&file, 5, FILE_BYTES - 10), small(2), small(3), part(&file, 9_999, 1)];
    chunks.extend((0..200).map(small));
    let expected = [
        &[1; 100][..],
        &contents[5..FILE_BYTES - 5],
        &[2; 100],
        &[3; 100],
        &contents[9_999..10_000],
        &(0..200).flat_map(|byte| [byte; 100]).collect::<Vec<u8>>(),
    ];
    let read = async {
        let mut all = Vec::new();
        while far.read_buf(&mut all).await.unwrap() > 0 {
            tokio::task::yield_now().await;
        }
        all
    };
    let written = async {
        write(&near, chunks, &LIMITS).await.unwrap();
        drop(near);
    };
    let (all, ()) = tokio::join!(read, written);
    assert!(all == expected.concat());
}

#[tokio::test]
async fn a_peer_that_goes_away_ends_the_write() {
    let ((file, _), (near, mut far)) = (file(), connected().await);
    let read = async {
        far.read_u8().await.unwrap();
        drop(far);
    };
    let (written, ()) = tokio::join!(write(&near, vec![part(&file, 0, FILE_BYTES)], &LIMITS), read);
    assert!(written.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_silent_peer_is_given_up() {
    let ((file, _), (near, _far)) = (file(), connected().await);
    let written = write(&near, vec![part(&file, 0, FILE_BYTES)], &LIMITS).await;
    assert_eq!(written.unwrap_err().kind(), io::ErrorKind::TimedOut);
}

#[tokio::test]
async fn nothing_is_sent_in_place_of_missing_bytes() {
    let ((file, contents), (near, mut far)) = (file(), connected().await);
    let start = FILE_BYTES - 1_000;
    let chunks = vec![part(&file, start, 2_000), Chunk::Memory(Bytes::from_static(b"more"))];
    assert_eq!(write(&near, chunks, &LIMITS).await.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    drop(near);
    let mut all = Vec::new();
    far.read_to_end(&mut all).await.unwrap();
    assert_eq!(all, contents[start..]);
}
