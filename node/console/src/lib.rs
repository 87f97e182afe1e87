//! The files of the console: the directory `app`, bundled, compressed and embedded by the build script.
//!
//! **Invariants**: the build needs no Node.js, and the page loads nothing from elsewhere. It uses only the public HTTP
//! API, with relative URLs, and inserts data only as text.

use std::io::Read as _;

use flate2::read::GzDecoder;

/// The policy of all answers of the admin listener. Its hash is that of the one inline script in `index.html`.
pub const CONTENT_SECURITY_POLICY: &str = include_str!("../content-security-policy.txt").trim_ascii();

/// Sorted by path.
static FILES: &[File] = include!(concat!(env!("OUT_DIR"), "/files.rs"));

#[derive(Debug)]
pub struct File {
    path: &'static str,
    pub media_type: &'static str,
    /// A weak entity tag, which is the same with and without compression.
    pub etag: &'static str,
    pub gzip: &'static [u8],
}

impl File {
    /// Returns the file at the path of a URL.
    pub fn at(path: &str) -> Option<&'static Self> {
        let path = if path == "/" { "/index.html" } else { path };
        FILES.binary_search_by_key(&path, |file| file.path).ok().map(|at| &FILES[at])
    }

    pub fn decompressed(&self) -> Vec<u8> {
        let mut content = Vec::new();
        GzDecoder::new(self.gzip).read_to_end(&mut content).expect("the build script wrote valid gzip");
        content
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_file_is_found_with_the_content_of_its_source() {
        for path in FILES.iter().map(|file| file.path) {
            let source =
                std::fs::read_to_string(format!("{}/app{path}", env!("CARGO_MANIFEST_DIR"))).unwrap();
            let served = String::from_utf8(File::at(path).unwrap().decompressed()).unwrap();
            // The build script changes only imports.
            match source.rsplit_once(".js';").or_else(|| source.rsplit_once(".css';")) {
                Some((_, rest)) => assert!(served.contains(rest), "{path}"),
                None => assert!(served == source, "{path}"),
            }
        }
        assert_eq!(File::at("/").unwrap().path, "/index.html");
        for other in ["", "/lib", "/lib/", "/lib/api.js", "/../Cargo.toml", "/vendor/preact.d.ts"] {
            assert!(File::at(other).is_none(), "{other}");
        }
    }
}
