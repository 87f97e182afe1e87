//! Decompresses the body of a response, within a limit.

use std::io::Read;

use flate2::bufread::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};

use crate::{Error, Result};

/// Most encodings of one body. Each may expand to the limit.
const ENCODINGS_MAX: usize = 3;

pub(super) fn is_known(encoding: &str) -> bool {
    matches!(encoding, "gzip" | "x-gzip" | "deflate")
}

/// Reverses `encodings`, which are in the order in which they were applied.
pub(super) fn decompress(mut body: Vec<u8>, encodings: &[String], bytes_max: usize) -> Result<Vec<u8>> {
    if encodings.len() > ENCODINGS_MAX || !encodings.iter().all(|encoding| is_known(encoding)) {
        return Err(Error::stop(format!(
            "the response has the Content-Encoding {:?}, which is not supported: ask for gzip or identity with the \
             header Accept-Encoding",
            encodings.join(", ")
        )));
    }
    for encoding in encodings.iter().rev() {
        body = decompress_once(&body, encoding, bytes_max)?;
    }
    Ok(body)
}

fn decompress_once(body: &[u8], encoding: &str, bytes_max: usize) -> Result<Vec<u8>> {
    let decoder: Box<dyn Read> = match encoding {
        "deflate" if has_zlib_header(body) => Box::new(ZlibDecoder::new(body)),
        // Some servers leave out the header that the standard requires.
        "deflate" => Box::new(DeflateDecoder::new(body)),
        _ => Box::new(MultiGzDecoder::new(body)),
    };
    let mut plain = Vec::new();
    // One byte more than the limit shows whether the body ends there.
    let read = decoder.take((bytes_max as u64).saturating_add(1)).read_to_end(&mut plain);
    read.map_err(|error| Error::retry(format!("the response is not valid {encoding}: {error}")))?;
    if plain.len() > bytes_max {
        return Err(Error::stop(format!("the response has more than {bytes_max} bytes after decompression")));
    }
    Ok(plain)
}

/// See RFC 1950, section 2.2.
fn has_zlib_header(body: &[u8]) -> bool {
    matches!(*body, [method, flags, ..] if method & 0x0f == 8 && u16::from_be_bytes([method, flags]).is_multiple_of(31))
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::bufread::{DeflateEncoder, GzEncoder, ZlibEncoder};

    use super::*;
    use crate::run::http::{Request, Response};
    use crate::testing::RunTest;

    fn all(mut encoder: impl Read) -> Vec<u8> {
        let mut bytes = Vec::new();
        encoder.read_to_end(&mut bytes).unwrap();
        bytes
    }

    fn gzip(plain: &[u8]) -> Vec<u8> {
        all(GzEncoder::new(plain, Compression::fast()))
    }

    fn body(request: &Request, encoding: &str, sent: &[u8]) -> Result<Vec<u8>> {
        let response = Response::new(200, sent).with_header("Content-Encoding", encoding);
        let mut body = Vec::new();
        let done = RunTest::new().http(move |_| Ok(response.clone())).source(|_| {
            body = request.send()?.body().to_vec();
            Ok(())
        });
        done.result.map(|()| body)
    }

    #[test]
    fn gzip_and_both_forms_of_deflate_are_decompressed() {
        let get = Request::get("http://a").body_bytes_max(100);
        let zlib = all(ZlibEncoder::new(&b"hello"[..], Compression::fast()));
        let raw = all(DeflateEncoder::new(&b"hello"[..], Compression::fast()));
        for (encoding, sent) in [
            ("GZIP", gzip(b"hello")),
            ("x-gzip", [gzip(b"hel"), gzip(b"lo")].concat()),
            ("deflate", zlib.clone()),
            ("deflate", raw),
            ("deflate, gzip", gzip(&zlib)),
            ("identity", b"hello".to_vec()),
        ] {
            assert_eq!(body(&get, encoding, &sent), Ok(b"hello".to_vec()), "{encoding}");
            let cut = body(&get, encoding, &sent[..sent.len() - 3]);
            assert!(encoding == "identity" || matches!(cut, Err(Error::Retry(_))), "{encoding}: {cut:?}");
        }
        assert_eq!(body(&get, "gzip", b""), Ok(Vec::new()));
    }

    #[test]
    fn the_limit_applies_after_decompression() {
        let get = Request::get("http://a").body_bytes_max(1000);
        assert_eq!(body(&get, "gzip", &gzip(&[0; 1000])), Ok(vec![0; 1000]));
        let refused = Error::stop("the response has more than 1000 bytes after decompression");
        assert_eq!(body(&get, "gzip", &gzip(&[0; 1001])), Err(refused));
    }

    #[test]
    fn a_plugin_can_handle_encodings_itself() {
        let get = Request::get("http://a");
        assert_eq!(body(&get, "br", b"raw"), Ok(b"raw".to_vec()));
        assert_eq!(body(&get.clone().discard_response_body(), "gzip", b"damaged"), Ok(Vec::new()));
        assert_eq!(body(&get.header("Accept-Encoding", "gzip"), "gzip", &gzip(b"a")), Ok(gzip(b"a")));
        let refused = Response::new(200, "raw").with_header("Content-Encoding", "br").decompressed(9);
        assert!(matches!(&refused, Err(Error::Stop(reason)) if reason.contains("\"br\"")), "{refused:?}");
    }
}
