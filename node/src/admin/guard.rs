//! Refuses the requests of foreign web pages: a page in a browser that reaches the node must not read or control it.
//!
//! A browser shows a page no answer of another origin, and sends JSON, PUT or DELETE there only if that origin permits
//! it first, which this listener never does. What remains is a page whose own name resolves to this node (DNS
//! rebinding). It is recognised by the name in the Host header: a browser must name localhost, an IP address or one of
//! the node's own names, which nobody else can rebind.
//!
//! Other clients may use any name that reaches the node, unless it listens on loopback.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::middleware::Next;
use axum::response::Response;

use super::audit::Audit;
use super::gate::Peer;
use super::own_names::OwnNames;
use super::{SCRIPT_HEADER, console, failed};

#[derive(Clone)]
pub(super) struct Guard {
    /// The address of the listener.
    pub(super) listener: IpAddr,
    pub(super) names: Arc<OwnNames>,
    pub(super) audit: Arc<Audit>,
}

/// Refuses the requests that a foreign page sent.
pub(super) async fn refuse_foreign_pages(
    State(guard): State<Guard>,
    request: Request,
    next: Next,
) -> Response {
    // A browser asks for modules with an Origin and without the console's header. They hold no data.
    let origin = match console::file_of(&request) {
        Some(_) => Ok(()),
        None => check_origin(&guard.names, request.headers()),
    };
    let Err(error) = check(guard.listener, &guard.names, request.headers()).and(origin) else {
        return next.run(request).await;
    };
    if let Some(peer) = request.extensions().get::<Peer>() {
        let why = format!("{} {:?}: {error}", request.method(), request.uri().path());
        guard.audit.refused_stranger(peer.address, &why);
    }
    failed(StatusCode::FORBIDDEN, error)
}

fn host_of(headers: &HeaderMap) -> Option<Authority> {
    text(headers, "host").and_then(|host| host.parse().ok())
}

/// Returns an error if the request has the Origin of a foreign page.
fn check_origin(names: &OwnNames, headers: &HeaderMap) -> Result<(), &'static str> {
    let Some(origin) = text(headers, "origin") else { return Ok(()) };
    let origin = origin.parse::<Uri>().ok().and_then(|origin| origin.authority().cloned());
    // A proxy may replace the Host header, or drop its port. These headers still prove that the page has the proxy's
    // origin, whose name must then be one that nobody can rebind.
    let is_same_origin =
        text(headers, "sec-fetch-site") == Some("same-origin") || headers.contains_key(SCRIPT_HEADER);
    match origin {
        Some(origin) if Some(&origin) == host_of(headers).as_ref() => Ok(()),
        Some(origin) if is_same_origin => {
            let name = origin.host();
            match is_loopback(name) || address(name).is_some() || names.contains(name) {
                true => Ok(()),
                false => Err(
                    "the Origin header names an unknown host: add the proxy's host name to admin.allowed.hosts",
                ),
            }
        }
        _ => Err("the Origin header names another site: a proxy must pass on the Host header with its port"),
    }
}

fn check(listener: IpAddr, names: &OwnNames, headers: &HeaderMap) -> Result<(), &'static str> {
    let host = host_of(headers);
    let name = host.as_ref().map_or("", Authority::host);
    let is_own = is_loopback(name) || names.contains(name);
    if listener.is_loopback() && !is_own {
        return Err(
            "the Host header must name localhost or a loopback address: add other names to admin.allowed.hosts",
        );
    }
    // Images and scripts are loaded without an Origin. A link that the user follows is harmless.
    let is_foreign = matches!(text(headers, "sec-fetch-site"), Some("cross-site" | "same-site"));
    if is_foreign && text(headers, "sec-fetch-mode") != Some("navigate") {
        return Err("a page of another site has sent the request");
    }
    match is_own || address(name).is_some() || !is_from_browser(headers) {
        true => Ok(()),
        false => {
            Err("browsers may not use this host name: add it to admin.allowed.hosts, or use an IP address")
        }
    }
}

/// Returns true if a browser may have sent the request.
///
/// The GET of a rebound page has no Origin, and over plain HTTP no `Sec-Fetch-…` either. The page can leave out the
/// Referer, and can change the User-Agent and the Accept-Language. But it can't remove the Accept-Language, which curl,
/// Prometheus and most libraries don't send. Nor can it remove the Priority of a browser that has no language set.
fn is_from_browser(headers: &HeaderMap) -> bool {
    // `fetch` of Node.js sends these two, but no Sec-Fetch-Site. A page can't set or remove `Sec-…` headers.
    let is_node = text(headers, "accept-language") == Some("*") && headers.contains_key("sec-fetch-mode");
    // PowerShell and monitors only begin like a browser.
    let agent = text(headers, "user-agent").unwrap_or_default();
    let is_browser =
        agent.starts_with("Mozilla/") && !agent.contains("PowerShell") && !agent.contains("compatible;");
    is_browser
        || headers.contains_key("accept-language") && !is_node
        || ["origin", "referer", "sec-fetch-site", "sec-fetch-dest", "priority", "upgrade-insecure-requests"]
            .into_iter()
            .any(|name| headers.contains_key(name))
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || address(host).is_some_and(|ip| ip.is_loopback())
}

fn address(host: &str) -> Option<IpAddr> {
    host.trim_start_matches('[').trim_end_matches(']').parse().ok()
}

#[cfg(test)]
mod tests {
    use millstream_broker::config::BrokerConfig;

    use super::{OwnNames, check, check_origin};
    use axum::http::{HeaderMap, HeaderName, HeaderValue};

    fn allowed(listener: &str, headers: &[(&str, &str)]) -> bool {
        let headers = headers.iter().map(|(name, value)| {
            (name.parse::<HeaderName>().unwrap(), value.parse::<HeaderValue>().unwrap())
        });
        let names = OwnNames::new(&BrokerConfig::default(), vec!["own.example".to_owned()]);
        let headers = headers.collect::<HeaderMap>();
        check(listener.parse().unwrap(), &names, &headers).and(check_origin(&names, &headers)).is_ok()
    }

    #[test]
    fn a_loopback_listener_answers_to_loopback_names_only() {
        for host in
            ["localhost:9644", "LOCALHOST", "127.0.0.1:9644", "127.8.0.1", "[::1]:9644", "own.example"]
        {
            assert!(allowed("127.0.0.1", &[("host", host)]), "{host}");
        }
        for host in ["evil.example:9644", "127.0.0.1.evil.example", "10.0.0.1", "", "a b"] {
            assert!(!allowed("127.0.0.1", &[("host", host)]), "{host}");
            assert!(allowed("10.0.0.1", &[("host", host)]), "{host}");
        }
        assert!(!allowed("::1", &[]));
    }

    #[test]
    fn a_page_from_elsewhere_is_refused_wherever_the_node_listens() {
        for (origin, same) in [
            ("http://localhost:9644", true),
            ("http://localhost:3000", false),
            ("https://evil.example", false),
            ("null", false),
        ] {
            for listener in ["127.0.0.1", "0.0.0.0"] {
                assert_eq!(allowed(listener, &[("host", "localhost:9644"), ("origin", origin)]), same);
            }
        }
    }

    /// Symptom: a page could change a node that listens on more than loopback, if the page's own name resolved to the
    /// node. Cause: its Host and Origin agree then. Fix: a request with an Origin must name localhost, an IP
    /// address or one of the node's names as its Host.
    #[test]
    fn a_page_whose_name_resolves_to_this_machine_is_refused() {
        for (host, accepted) in [
            ("rebound.example:9644", false),
            ("localhost.evil.example", false),
            ("192.168.1.5:9644", true),
            ("[fd00::5]:9644", true),
            ("localhost:9644", true),
            ("own.example:9644", true),
        ] {
            let origin = format!("http://{host}");
            assert_eq!(allowed("0.0.0.0", &[("host", host), ("origin", &origin)]), accepted, "{host}");
            assert!(allowed("0.0.0.0", &[("host", host)]), "{host}: only browsers send an Origin");
        }
    }

    /// Symptom: a page whose name resolved to the node could read taps and state. Cause: its GET has no Origin.
    #[test]
    fn only_browsers_need_one_of_the_nodes_names() {
        let firefox = "Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0";
        let powershell =
            "Mozilla/5.0 (Windows NT 10.0; Microsoft Windows 10.0.19045; en-US) PowerShell/7.4.0";
        for (headers, is_page) in [
            (&[("user-agent", firefox), ("accept-language", "en")][..], true),
            (&[("user-agent", firefox)], true),
            (&[("user-agent", "curl/8.5.0"), ("accept-language", "")], true),
            (&[("user-agent", "node"), ("accept-language", "*")], true),
            (
                &[("accept-language", "*"), ("sec-fetch-mode", "cors"), ("sec-fetch-site", "same-origin")],
                true,
            ),
            (&[("referer", "http://rebound.example/")], true),
            (&[("user-agent", "curl/8.5.0"), ("priority", "u=4")], true),
            (&[("user-agent", "Prometheus/3.5.0"), ("accept-encoding", "gzip")], false),
            (&[("user-agent", "node"), ("accept-language", "*"), ("sec-fetch-mode", "cors")], false),
            (&[("user-agent", powershell)], false),
        ] {
            let with_host = |host| allowed("0.0.0.0", &[headers, &[("host", host)]].concat());
            assert_eq!(with_host("rebound.example:9644"), !is_page, "{headers:?}");
            assert!(with_host("own.example:9644") && with_host("10.0.0.1:9644"), "{headers:?}");
        }
    }

    #[test]
    fn the_console_works_behind_a_proxy_that_changes_the_host_header() {
        for (origin, accepted) in [
            ("https://own.example:8443", true),
            ("http://localhost:8080", true),
            ("http://10.0.0.1", true),
            ("http://rebound.example", false),
            ("null", false),
        ] {
            for host in ["127.0.0.1:9644", "own.example"] {
                let with = |proof| allowed("127.0.0.1", &[("host", host), ("origin", origin), proof]);
                assert_eq!(with(("x-requested-with", "millstream-console")), accepted, "{origin}");
                assert_eq!(with(("sec-fetch-site", "same-origin")), accepted, "{origin}");
                assert!(!with(("access-control-request-headers", "x-requested-with")), "{origin}");
            }
        }
    }

    #[test]
    fn another_site_may_link_to_the_node_but_not_load_from_it() {
        for (mode, accepted) in [("navigate", true), ("no-cors", false)] {
            let headers = [("host", "localhost"), ("sec-fetch-site", "cross-site"), ("sec-fetch-mode", mode)];
            assert_eq!(allowed("127.0.0.1", &headers), accepted);
        }
    }
}
