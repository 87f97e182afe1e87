//! Parses the header WWW-Authenticate, with which a registry asks for a login.

/// The way in which a registry wants a client to log in.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Challenge {
    Basic,
    /// The client needs a token from the service at the URL `realm`.
    Bearer {
        realm: String,
        service: Option<String>,
        scope: Option<String>,
    },
}

impl Challenge {
    /// Returns the best challenge in the values of the header, which are joined by commas.
    pub(crate) fn parse(header: &str) -> Option<Self> {
        let mut has_basic = false;
        let mut is_bearer = false;
        let (mut realm, mut service, mut scope) = (None, None, None);
        for item in items(header) {
            let (before, value) = item.split_once('=').unwrap_or((&item, ""));
            let before = before.to_ascii_lowercase();
            let mut words = before.split_whitespace();
            let name = if item.contains('=') { words.next_back() } else { None };
            if let Some(scheme) = words.next() {
                has_basic |= scheme == "basic";
                is_bearer = scheme == "bearer";
            }
            let value = Some(value.trim().to_owned());
            match name.filter(|_| is_bearer) {
                Some("realm") => realm = value,
                Some("service") => service = value,
                Some("scope") => scope = value,
                _ => {}
            }
        }
        realm.map(|realm| Self::Bearer { realm, service, scope }).or(has_basic.then_some(Self::Basic))
    }
}

/// Splits at the commas outside of quotes, and removes the quotes.
fn items(header: &str) -> Vec<String> {
    let mut items = Vec::new();
    let mut item = String::new();
    let mut is_quoted = false;
    let mut characters = header.chars();
    while let Some(character) = characters.next() {
        match character {
            '"' => is_quoted = !is_quoted,
            '\\' if is_quoted => item.extend(characters.next()),
            ',' if !is_quoted => items.push(std::mem::take(&mut item)),
            other => item.push(other),
        }
    }
    items.push(item);
    items
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bearer_is_preferred_and_its_values_may_have_commas() {
        let header =
            r#"Basic realm="x", BEARER realm = "https://a.test/t?a=b",service=s, scope="r:a:pull,push""#;
        let expected = Challenge::Bearer {
            realm: "https://a.test/t?a=b".to_owned(),
            service: Some("s".to_owned()),
            scope: Some("r:a:pull,push".to_owned()),
        };
        assert_eq!(Challenge::parse(header), Some(expected));
        for basic in ["Basic", r#"Negotiate, basic realm="a \" b, Bearer realm=c""#] {
            assert_eq!(Challenge::parse(basic), Some(Challenge::Basic), "{basic}");
        }
        for none in ["", "Negotiate", "Bearer", "=,\"\\"] {
            assert_eq!(Challenge::parse(none), None, "{none}");
        }
    }
}
