//! Reads the XML of the store's answers: errors, and the pages of listings.

use millstream_sdk::prelude::*;

/// A page of a listing. Any page may be empty, also if more follow.
pub(crate) struct Page {
    /// The last part of each key.
    pub(crate) names: Vec<String>,
    /// The token of the next page, unless this is the last.
    pub(crate) next: Option<String>,
}

impl Page {
    pub(crate) fn read(body: &[u8]) -> Result<Self> {
        let xml = String::from_utf8_lossy(body);
        if root(&xml).is_some() && !xml.contains("<ListBucketResult") {
            return Err(Error::stop(
                "the server does not list objects as S3 does: check `endpoint` and `style`",
            ));
        }
        // S3 may send invalid XML with status 200.
        if !xml.contains("</ListBucketResult>") {
            return Err(Error::retry("the store has sent an incomplete listing"));
        }
        let is_truncated = elements(&xml, "IsTruncated").any(|text| text.trim() == "true");
        let token = elements(&xml, "NextContinuationToken").find(|token| !token.is_empty());
        Ok(Self {
            names: elements(&xml, "Key").filter_map(|key| key.rsplit('/').next()).map(unescaped).collect(),
            next: is_truncated.then(|| token.map(unescaped).ok_or_else(endless_listing)).transpose()?,
        })
    }
}

pub(crate) fn endless_listing() -> Error {
    Error::stop("the store can't continue a truncated listing: it must support ListObjectsV2")
}

/// Returns true for an error document. S3 sends one with status 200 if it fails after it has sent the status.
pub(crate) fn is_error(xml: &str) -> bool {
    root(xml) == Some("Error")
}

/// Returns the name of the error, or an empty text.
pub(crate) fn error_code(xml: &str) -> &str {
    let is_code = |code: &&str| {
        code.len() < 60 && code.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".:".contains(&byte))
    };
    elements(xml, "Code").next().filter(is_code).unwrap_or_default()
}

/// Returns the name of the outermost element.
fn root(xml: &str) -> Option<&str> {
    let tag = xml.trim_start().strip_prefix('<')?.split('<').find(|tag| !tag.starts_with('?'))?;
    tag.split_once('>')?.0.split_whitespace().next()
}

/// Returns the content of each element with this name, with its entities.
fn elements<'x>(xml: &'x str, name: &'x str) -> impl Iterator<Item = &'x str> {
    xml.split('<').filter_map(move |tag| tag.strip_prefix(name)?.strip_prefix('>'))
}

fn unescaped(text: &str) -> String {
    // `&amp;` comes last, so that its result is not read again.
    const ENTITIES: [(&str, &str); 7] = [
        ("&lt;", "<"),
        ("&gt;", ">"),
        ("&quot;", "\""),
        ("&#34;", "\""),
        ("&apos;", "'"),
        ("&#39;", "'"),
        ("&amp;", "&"),
    ];
    ENTITIES.iter().fold(text.to_owned(), |text, (entity, plain)| text.replace(entity, plain))
}
