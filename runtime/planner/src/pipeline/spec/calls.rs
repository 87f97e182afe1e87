//! Reads the `calls:` of a plugin.

use super::super::fields::Fields;
use super::super::node::Node;
use super::super::problem::Problems;
use crate::grants::{Grants, Origin};
use crate::limits::{CALL_NUMBERS, CallSettings};

pub(super) fn settings(
    node: &Node,
    grants: &Grants,
    what: &str,
    problems: &mut Problems,
) -> Option<CallSettings> {
    let mut fields = Fields::of(node, &format!("\"calls\" of {what}"), problems)?;
    let mut numbers = CallSettings::default().numbers();
    for ((name, min, max, _), number) in CALL_NUMBERS.into_iter().zip(&mut numbers) {
        *number =
            fields.number(name, min.into(), max.into(), problems).map_or(*number, |stated| stated as u32);
    }
    let [concurrency, per_minute, retries, timeout_ms, cache_ms] = numbers;
    let [proxy, proxy_secret] =
        ["proxy", "proxy_secret"].map(|name| Some(fields.string(name, problems)?.0.into()));
    fields.finish(problems);
    let settings =
        CallSettings { concurrency, per_minute, retries, timeout_ms, cache_ms, proxy, proxy_secret };
    if let Err(reason) = granted_proxy(&settings, grants) {
        problems.error(node.place, format!("{what}: {reason}"), None);
    }
    Some(settings)
}

/// Returns the proxy of the settings. The error says what is not granted.
pub fn granted_proxy(settings: &CallSettings, grants: &Grants) -> Result<Option<Origin>, String> {
    let Some(url) = &settings.proxy else {
        return settings
            .proxy_secret
            .as_ref()
            .map_or(Ok(None), |_| Err("\"proxy_secret\" needs a \"proxy\"".to_owned()));
    };
    let proxy = url
        .parse()
        .ok()
        .and_then(|uri| Origin::of(&uri))
        .ok_or("the proxy is not a URL like http://HOST:PORT")?;
    if !grants.http.iter().any(|granted| granted.allows(&proxy)) {
        return Err(format!(
            "the proxy is not granted: add \"{proxy}\" to the plugin's \"grants: {{http: [...]}}\""
        ));
    }
    match settings.proxy_secret.as_deref().filter(|name| !grants.secrets.contains(*name)) {
        Some(name) => Err(format!(
            "the proxy's secret is not granted: add {name:?} to the plugin's \"grants: {{secrets: [...]}}\""
        )),
        None => Ok(Some(proxy)),
    }
}
