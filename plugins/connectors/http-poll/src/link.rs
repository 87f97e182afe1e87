//! Finds the next page in the `Link` headers of a response (RFC 8288).

use millstream_sdk::run::http::Response;

/// Returns the target of the first link with the relation `next`. It may be relative.
pub(crate) fn next(response: &Response) -> Option<&str> {
    let headers = response.headers().filter(|(name, _)| name.eq_ignore_ascii_case("link"));
    headers.filter_map(|(_, value)| std::str::from_utf8(value).ok()).find_map(next_in)
}

fn next_in(mut links: &str) -> Option<&str> {
    loop {
        let (target, rest) = links.split_once('<')?.1.split_once('>')?;
        let (mut parameters, rest) = split_outside_quotes(rest, ',');
        while !parameters.is_empty() {
            let (parameter, others) = split_outside_quotes(parameters, ';');
            if is_next(parameter) {
                return Some(target);
            }
            parameters = others;
        }
        links = rest;
    }
}

fn is_next(parameter: &str) -> bool {
    let (name, value) = parameter.split_once('=').unwrap_or_default();
    let mut relations = value.split(['"', '\'', ' ', '\t']);
    name.trim().eq_ignore_ascii_case("rel") && relations.any(|relation| relation.eq_ignore_ascii_case("next"))
}

fn split_outside_quotes(text: &str, separator: char) -> (&str, &str) {
    let mut is_quoted = false;
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        match character {
            '"' => is_quoted = !is_quoted,
            '\\' if is_quoted => _ = characters.next(),
            _ if character == separator && !is_quoted => return (&text[..at], &text[at + 1..]),
            _ => {}
        }
    }
    (text, "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_link_is_found_among_others() {
        for links in [
            r#"</a>; rel="prev", </b?c=1,2;3>; rel="next""#,
            r#"</a>; title="x\", </z>; rel=next"; rel=prev,</b?c=1,2;3>;REL = Next"#,
            r#"</a>; rel="next-archive", </b?c=1,2;3>; type="a/b"; rel="last next""#,
        ] {
            let response =
                Response::new(200, "").with_header("Link", "</s>; rel=self").with_header("link", links);
            assert_eq!(next(&response), Some("/b?c=1,2;3"), "{links}");
        }
        for links in ["", "<", "</a>", "</a>; title=next", "</a>; rel=\"\\"] {
            assert_eq!(next_in(links), None, "{links}");
        }
    }
}
