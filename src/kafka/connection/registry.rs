//! The schema registry of a worker: `--registry`, and the settings that Confluent's clients have for it.

use millstream_auth::Property;
use millstream_codecs::registry_client::RegistryAddress;
use tokio_rustls::rustls::ClientConfig;
use zeroize::Zeroizing;

use super::settings::{ClientSettings, Setting};
use super::{java, tls};
use crate::input::url::UrlParts;

const PREFIX: &str = "schema.registry.";

/// Returns none if neither the flag nor the file names a registry. No error has a value, which may be a secret.
pub(super) fn address(
    flag: Option<&str>,
    properties: &[Property],
    cluster: &ClientSettings,
) -> Result<Option<RegistryAddress>, String> {
    let value = |key: &str| {
        let found = properties.iter().rfind(|property| property.key == key);
        found.map(|property| property.value.trim()).filter(|value| !value.is_empty())
    };
    let either = |key: &str| value(&format!("{PREFIX}{key}")).or_else(|| value(key));
    let Some(list) = flag.or_else(|| value("schema.registry.url")) else { return Ok(None) };
    let (mut urls, mut in_url) = (Vec::new(), None);
    for written in list.split(',') {
        let (url, user_info) = split_url(written.trim())?;
        in_url = in_url.or(user_info);
        urls.push(url);
    }
    let source = either("basic.auth.credentials.source").map(str::to_uppercase);
    let user_info = match source.as_deref() {
        None | Some("USER_INFO") => either("basic.auth.user.info").map(str::to_owned).or(in_url),
        Some("URL") => in_url,
        Some("SASL_INHERIT") => {
            let login = cluster.get("sasl.username").zip(cluster.get("sasl.password"));
            login.map(|(user, password)| format!("{user}:{password}"))
        }
        Some(_) => {
            return Err("basic.auth.credentials.source must be USER_INFO, URL or SASL_INHERIT".to_owned());
        }
    };
    if user_info.as_ref().is_some_and(|info| !info.contains(':')) {
        return Err("write the login for the schema registry as USER:PASSWORD".to_owned());
    }
    let has_tls = urls.iter().any(|url| url.starts_with("https:"));
    let tls = has_tls.then(|| tls_config(properties)).transpose()?;
    Ok(Some(RegistryAddress { urls, user_info: user_info.map(Zeroizing::new), tls }))
}

/// Returns a URL without its credentials, and these.
fn split_url(url: &str) -> Result<(String, Option<String>), String> {
    let wrong =
        || "write the URL of the schema registry as http://HOST:PORT or https://HOST:PORT/PATH".to_owned();
    let parts = UrlParts::of(url);
    let scheme = parts.scheme.as_deref().ok_or_else(wrong)?;
    let rest = parts.rest.trim_end_matches('/');
    if !matches!(scheme, "http" | "https") || rest.is_empty() || rest.contains(['?', '#', ' ']) {
        return Err(wrong());
    }
    Ok((format!("{scheme}://{rest}"), parts.decoded_login()))
}

/// Reads `schema.registry.ssl.*`, which have the meaning of `ssl.*`. Without them, the system's authorities are trusted.
fn tls_config(properties: &[Property]) -> Result<ClientConfig, String> {
    let own = properties.iter().filter_map(|Property { key, value, line }| {
        let key = key.strip_prefix(PREFIX).filter(|key| key.starts_with("ssl."))?;
        Some(Property { key: key.to_owned(), value: value.clone(), line: *line })
    });
    let mut own: Vec<Property> = own.collect();
    if own.iter().any(|property| java::is_java_only(&property.key)) {
        own = java::translate(own).map_err(|mistake| mistake.to_string())?;
    }
    let setting = |Property { key, value, .. }: &Property| {
        // An empty value is Java's way to turn the check of the host name off.
        let is_off = key == "ssl.endpoint.identification.algorithm" && value.is_empty();
        Setting::new(key, if is_off { "none" } else { value })
    };
    let settings = ClientSettings::new(None, own.iter().map(setting).collect(), Vec::new());
    let config = settings.and_then(|settings| tls::client_config(&settings));
    config.map_err(|failure| format!("the settings {PREFIX}ssl.*: {failure}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(flag: Option<&str>, lines: &[(&str, &str)]) -> Result<String, String> {
        let property =
            |&(key, value): &(&str, &str)| Property { key: key.to_owned(), value: value.to_owned(), line: 1 };
        let properties: Vec<Property> = lines.iter().map(property).collect();
        let login = vec![Setting::new("sasl.username", "kafka"), Setting::new("sasl.password", "pw")];
        let found = address(flag, &properties, &ClientSettings::new(None, login, Vec::new()).unwrap())?;
        let shown = |found: RegistryAddress| {
            format!("{} {}", found.urls.join(" "), *found.user_info.unwrap_or_default())
        };
        Ok(found.map(shown).unwrap_or_default())
    }

    #[test]
    fn the_flag_comes_before_the_file() {
        let file = [("schema.registry.url", "http://a:1/, HTTP://b/r"), ("basic.auth.user.info", "u:p")];
        assert_eq!(read(None, &file).unwrap(), "http://a:1 http://b/r u:p");
        assert_eq!(read(Some("http://c"), &file).unwrap(), "http://c u:p");
        assert_eq!(read(Some("http://u:p%40%@c"), &[]).unwrap(), "http://c u:p@%");
        assert_eq!(
            read(Some("http://c"), &[("basic.auth.credentials.source", "SASL_INHERIT")]).unwrap(),
            "http://c kafka:pw"
        );
        assert_eq!(read(None, &file[1..]).unwrap(), "");
        assert!(!read(Some("u:hunter2@c:8081"), &[]).unwrap_err().contains("hunter2"));
    }
}
