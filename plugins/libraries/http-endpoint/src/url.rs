//! The parts of RFC 3986 that requests need. The node checks the host of each request.

use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, percent_decode_str, percent_encode};

/// The bytes of ASCII that are encoded in a link, and in a parameter.
const IN_LINK: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'`');
const IN_PARAMETER: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A URL or a relative reference, without its fragment.
struct Parts<'a> {
    scheme: Option<&'a str>,
    authority: Option<&'a str>,
    path: &'a str,
    query: Option<&'a str>,
}

fn parts(url: &str) -> Parts<'_> {
    let url = url.split('#').next().unwrap_or_default();
    let (url, query) = url.split_once('?').map_or((url, None), |(url, query)| (url, Some(query)));
    let (scheme, rest) = match url.split_once(':') {
        Some((scheme, rest)) if !scheme.contains('/') => (Some(scheme), rest),
        _ => (None, url),
    };
    let Some(rest) = rest.strip_prefix("//") else {
        return Parts { scheme, authority: None, path: rest, query };
    };
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    Parts { scheme, authority: Some(authority), path, query }
}

/// Returns the scheme, the host and the port in a form that can be compared.
pub(crate) fn origin(url: &str) -> String {
    let Parts { scheme, authority, .. } = parts(url);
    let origin =
        format!("{}://{}", scheme.unwrap_or_default(), authority.unwrap_or_default()).to_ascii_lowercase();
    let default_port = if origin.starts_with("https:") { ":443" } else { ":80" };
    origin.strip_suffix(default_port).unwrap_or(&origin).to_owned()
}

pub(crate) fn has_user(url: &str) -> bool {
    parts(url).authority.is_some_and(|authority| authority.contains('@'))
}

/// Encodes a value for the path or the query, in which it then has no special meaning.
pub fn encoded(value: &[u8]) -> String {
    percent_encode(value, IN_PARAMETER).to_string()
}

/// Encodes only the characters that no URL can have.
pub fn in_ascii(url: &str) -> String {
    percent_encode(url.as_bytes(), IN_LINK).to_string()
}

/// Returns the absolute URL of `target`, which may be relative to `base`.
// By hand: fluent-uri refuses `?page[at]=2`, and the crate url changes `?name='a'` to `?name=%27a%27`.
pub fn resolve(base: &str, target: &str) -> String {
    // Servers send spaces and letters beyond ASCII without encoding them.
    let target = percent_encode(target.trim().as_bytes(), IN_LINK).to_string();
    let base = parts(base);
    let target = parts(&target);
    let is_absolute = target.scheme.is_some() || target.authority.is_some();
    let (path, query) = match target.path {
        path if is_absolute || path.starts_with('/') => (path.to_owned(), target.query),
        "" => (base.path.to_owned(), target.query.or(base.query)),
        path => (format!("{}/{path}", base.path.rsplit_once('/').unwrap_or_default().0), target.query),
    };
    let scheme = target.scheme.or(base.scheme).unwrap_or_default().to_ascii_lowercase();
    let authority = if is_absolute { target.authority } else { base.authority }.unwrap_or_default();
    let query = query.map(|query| format!("?{query}")).unwrap_or_default();
    format!("{scheme}://{authority}{}{query}", without_dots(&path))
}

fn without_dots(path: &str) -> String {
    let mut kept = Vec::new();
    for segment in path.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => _ = kept.pop(),
            segment => kept.push(segment),
        }
    }
    if path.ends_with("/.") || path.ends_with("/..") {
        kept.push("");
    }
    format!("/{}", kept.join("/"))
}

/// Replaces a parameter of the query, or removes it if there is no value. The other parameters stay as they are.
pub fn with_parameter(url: &str, name: &str, value: Option<&[u8]>) -> String {
    let url = url.split('#').next().unwrap_or_default();
    let (front, query) = url.split_once('?').unwrap_or((url, ""));
    let is_other =
        |pair: &&str| percent_decode_str(pair.split('=').next().unwrap_or_default()).ne(name.bytes());
    let encoded = |text| percent_encode(text, IN_PARAMETER);
    let own = value.map(|value| format!("{}={}", encoded(name.as_bytes()), encoded(value)));
    let pairs: Vec<&str> = query.split_terminator('&').filter(is_other).chain(own.as_deref()).collect();
    if pairs.is_empty() { front.to_owned() } else { format!("{front}?{}", pairs.join("&")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relative_targets_are_resolved() {
        for (target, expected) in [
            ("?page=2", "https://a.b/v1/shop/items?page=2"),
            ("", "https://a.b/v1/shop/items?page=1"),
            ("more?at=12:00#top", "https://a.b/v1/shop/more?at=12:00"),
            ("./a/../b/.", "https://a.b/v1/shop/b/"),
            ("../../../x", "https://a.b/x"),
            ("/x y/\u{e9}%20", "https://a.b/x%20y/%C3%A9%20"),
            ("/x?to=http://c/../d", "https://a.b/x?to=http://c/../d"),
            ("//c.d", "https://c.d/"),
            ("HTTP://c.d:81/e//f", "http://c.d:81/e//f"),
        ] {
            assert_eq!(resolve("https://a.b/v1/shop/items?page=1", target), expected, "{target}");
        }
        assert_eq!(resolve("http://a.b?c", "d"), "http://a.b/d");
    }

    #[test]
    fn an_origin_is_a_scheme_a_host_and_a_port() {
        assert_eq!(origin("https://A.b:443/c"), origin("https://a.b?d"));
        for other in ["http://a.b", "https://a.b:80", "https://a.b.c", "https://a.b@c", "https://c#@a.b"] {
            assert_ne!(origin(other), origin("https://a.b"), "{other}");
        }
    }

    #[test]
    fn a_parameter_is_replaced_and_encoded() {
        let with = |url, name| with_parameter(url, name, Some("1+2 &\u{e9}=".as_bytes()));
        let value = "1%2B2%20%26%C3%A9%3D";
        assert_eq!(with("http://a/?at=0&cat=%2f&at#at", "at"), format!("http://a/?cat=%2f&at={value}"));
        assert_eq!(with("http://a?p[at]=0&p%5bat%5d=0&%", "p[at]"), format!("http://a?%&p%5Bat%5D={value}"));
        assert_eq!(with_parameter("http://a/?key=1", "key", None), "http://a/");
    }
}
