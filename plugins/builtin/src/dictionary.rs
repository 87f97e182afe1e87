//! Chooses the dictionaries with which the components are compressed. The build script uses this file, too.

/// Returns the plugin whose component is the dictionary for this one. The more code they share, the better.
pub(crate) fn of(plugin: &str) -> Option<&'static str> {
    match plugin {
        "decode" | "validate" => Some("encode"),
        "postgres-changes" => Some("postgres"),
        // Most of its code is in all plugins: the SDK, serde_json and the standard library.
        "top" => None,
        _ => Some("top"),
    }
}
