//! Chooses the proxy for a URL as Docker does. ureq's own choice ignores the scheme, and the subdomains and networks of
//! `NO_PROXY`.

use std::net::IpAddr;

use ureq::{Proxy, ProxyProtocol};

use crate::error::RegistryError;
use crate::url::Url;
use crate::variables::Variables;

pub(crate) fn proxy_for(url: &Url, variables: &Variables) -> Result<Option<Proxy>, RegistryError> {
    let first =
        |names: [&'static str; 2]| names.into_iter().find_map(|name| Some((name, variables.get(name)?)));
    let exceptions = first(["NO_PROXY", "no_proxy"]).unwrap_or_default().1.to_ascii_lowercase();
    if url.is_loopback() || exceptions.split(',').any(|exception| matches(exception.trim(), url)) {
        return Ok(None);
    }
    let names = if url.has_tls() { ["HTTPS_PROXY", "https_proxy"] } else { ["HTTP_PROXY", "http_proxy"] };
    let Some((variable, value)) = first(names) else { return Ok(None) };
    let is_http = |proxy: &Proxy| matches!(proxy.protocol(), ProxyProtocol::Http | ProxyProtocol::Https);
    let invalid =
        RegistryError::Variable { variable, reason: "write http://HOST:PORT; SOCKS is not supported" };
    let proxy = Proxy::new(value.trim()).ok().filter(is_http).ok_or(invalid)?;
    Ok(Some(millstream_http::as_tunnel(proxy, "")))
}

fn matches(exception: &str, url: &Url) -> bool {
    let host = url.host();
    if let Some((network, bits)) = exception.split_once('/') {
        return is_in_network(&host, network, bits).unwrap_or(false);
    }
    let domain = exception.strip_suffix(&format!(":{}", url.port())).unwrap_or(exception);
    let domain = domain.trim_start_matches(['*', '.', '[']).trim_end_matches(']');
    exception == "*" || host == domain || (!domain.is_empty() && host.ends_with(&format!(".{domain}")))
}

fn is_in_network(host: &str, network: &str, bits: &str) -> Option<bool> {
    let same_bits = match (host.parse().ok()?, network.parse().ok()?) {
        (IpAddr::V4(host), IpAddr::V4(network)) => (host.to_bits() ^ network.to_bits()).leading_zeros(),
        (IpAddr::V6(host), IpAddr::V6(network)) => (host.to_bits() ^ network.to_bits()).leading_zeros(),
        _ => return None,
    };
    Some(same_bits >= bits.parse().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_proxy_depends_on_the_scheme_and_the_exceptions() {
        let mut variables = Variables::default();
        variables.set("https_proxy", "proxy.test:3128");
        variables.set("NO_PROXY", "Corp.test, .own.test,port.test:5000,10.0.0.0/8,");
        for (url, has_proxy) in [
            ("https://a.test", true),
            ("http://a.test", false),
            ("https://localhost", false),
            ("https://corp.test", false),
            ("https://a.corp.test", false),
            ("https://acorp.test", true),
            ("https://a.own.test", false),
            ("https://port.test:5000", false),
            ("https://port.test", true),
            ("https://10.1.2.3", false),
            ("https://11.1.2.3", true),
        ] {
            assert_eq!(
                proxy_for(&Url::parse(url).unwrap(), &variables).unwrap().is_some(),
                has_proxy,
                "{url}"
            );
        }
        variables.set("HTTPS_PROXY", "socks5://me:secret@proxy.test");
        let error = proxy_for(&Url::parse("https://a.test").unwrap(), &variables).unwrap_err();
        assert_eq!(
            error.to_string(),
            "HTTPS_PROXY is not valid: write http://HOST:PORT; SOCKS is not supported"
        );
    }
}
