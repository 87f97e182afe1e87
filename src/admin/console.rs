//! The address of the console, as commands that start a node print it.

/// Returns the URL of the console of an admin listener, which is given as `HOST:PORT` or as its URL.
pub(crate) fn console_url(admin: &str) -> String {
    let (scheme, address) = admin.split_once("://").unwrap_or(("http", admin));
    match address.rsplit_once(':') {
        Some(("127.0.0.1" | "0.0.0.0" | "[::]" | "", port)) => format!("{scheme}://localhost:{port}/"),
        _ => format!("{scheme}://{address}/"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_browser_can_open_the_url() {
        assert_eq!(console_url("127.0.0.1:9644"), "http://localhost:9644/");
        assert_eq!(console_url("https://0.0.0.0:1"), "https://localhost:1/");
        assert_eq!(console_url("http://[::1]:1"), "http://[::1]:1/");
        assert_eq!(console_url("https://host1:9644"), "https://host1:9644/");
    }
}
