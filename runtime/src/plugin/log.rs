//! The log of a plugin. A plugin is not trusted with a terminal or a disk: lines are cut, control characters are
//! replaced, and the number of lines per second is limited.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::clock::SharedClock;
use crate::passwords::{AUTHORITY_ENDS, HIDDEN, Login, has_password, hide_passwords, logins};
use crate::printable::printable;
use crate::profile::Profile;

/// Maximum length of a line. The rest is dropped.
const LINE_BYTES_MAX: usize = 4096;
/// Maximum burst, as a multiple of the lines allowed per second.
const BURST: u32 = 2;

/// Maximum number of values that are masked per secret: the present one and the one before its last change.
const HIDDEN_VALUES_MAX: usize = 2;
/// Minimum length of a masked value. A shorter value could be part of any text.
const HIDDEN_BYTES_MIN: usize = 8;
/// The bytes of ASCII that are encoded in the query of a URL.
const IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// Most URLs of a configuration whose passwords are also masked outside of a URL.
const LOGINS_MAX: usize = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum LogLevel {
    Trace,
    Debug,
    Info,
    Warn,
    Error,
}

/// Receives the log lines of one plugin.
pub trait PluginLog: Send + Sync {
    fn line(&self, level: LogLevel, line: &str);
}

/// Forwards lines to `tracing`, with the names of their origin.
pub struct TracingLog {
    pub pipeline: String,
    pub stage: String,
    pub plugin: String,
}

impl PluginLog for TracingLog {
    fn line(&self, level: LogLevel, line: &str) {
        let Self { pipeline, stage, plugin } = self;
        match level {
            LogLevel::Trace => tracing::trace!(target: "plugin", pipeline, stage, plugin, "{line}"),
            LogLevel::Debug => tracing::debug!(target: "plugin", pipeline, stage, plugin, "{line}"),
            LogLevel::Info => tracing::info!(target: "plugin", pipeline, stage, plugin, "{line}"),
            LogLevel::Warn => tracing::warn!(target: "plugin", pipeline, stage, plugin, "{line}"),
            LogLevel::Error => tracing::error!(target: "plugin", pipeline, stage, plugin, "{line}"),
        }
    }
}

/// Applies the limits before lines reach a [`PluginLog`]. Owned by one instance.
pub(crate) struct GuardedLog {
    log: Arc<dyn PluginLog>,
    clock: SharedClock,
    lines_per_second: u32,
    tokens: u32,
    refilled: Duration,
    dropped: u64,
    /// The values that are masked, by secret. The newest value of a secret is the last. The number of secrets is
    /// limited by the instance's grants.
    hidden: BTreeMap<String, Vec<String>>,
    /// Takes the lines in which the plugin reports its stacks.
    pub(super) profile: Option<Arc<Profile>>,
}

impl GuardedLog {
    pub(super) fn new(log: Arc<dyn PluginLog>, clock: SharedClock, lines_per_second: u32) -> Self {
        let refilled = clock.monotonic();
        let tokens = lines_per_second.saturating_mul(BURST);
        Self {
            log,
            clock,
            lines_per_second,
            tokens,
            refilled,
            dropped: 0,
            hidden: BTreeMap::new(),
            profile: None,
        }
    }

    /// Masks this value of a granted secret in all later lines. Ignores values shorter than `HIDDEN_BYTES_MIN`.
    pub(crate) fn hide(&mut self, name: &str, secret: &[u8]) {
        let Ok(secret) = std::str::from_utf8(secret) else { return };
        if secret.len() < HIDDEN_BYTES_MIN {
            return;
        }
        self.hide_text(name.to_owned(), secret);
        // The errors of HTTP libraries show the URL, with the secrets in its query.
        let encoded = utf8_percent_encode(secret, IN_QUERY).to_string();
        if encoded != secret {
            self.hide_text(format!("{name}/in a URL"), &encoded);
        }
    }

    fn hide_text(&mut self, name: String, secret: &str) {
        let values = self.hidden.entry(name).or_default();
        if values.last().is_some_and(|last| last == secret) {
            return;
        }
        values.retain(|value| value != secret);
        values.push(secret.to_owned());
        if values.len() > HIDDEN_VALUES_MAX {
            values.remove(0);
        }
    }

    /// Masks the passwords of the URLs in a configuration, also if a plugin shows only a part of such a URL. Pipelines
    /// that an older release has applied can have them.
    pub(super) fn with_passwords_of(mut self, config: &str) -> Self {
        for Login { user, password } in logins(config).take(LOGINS_MAX) {
            let login = &config[user.start..password.end];
            let authority = login.split(AUTHORITY_ENDS).next().unwrap_or(login);
            let password = Some(&config[password]).filter(|password| password.len() >= HIDDEN_BYTES_MIN);
            // No secret has an empty name.
            let values = self.hidden.entry(String::new()).or_default();
            values.extend([login, authority].into_iter().chain(password).map(str::to_owned));
        }
        self
    }

    /// Replaces hidden values and the passwords of URLs in `text`.
    pub(super) fn mask<'a>(&self, text: &'a str) -> Cow<'a, str> {
        let mut text = Cow::Borrowed(text);
        // Longest first: replacing a value that is part of a longer one would leave the rest of the longer one
        // visible.
        let mut values: Vec<_> = self.hidden.values().flatten().collect();
        values.sort_unstable_by_key(|value| std::cmp::Reverse(value.len()));
        for hidden in values {
            if text.contains(hidden.as_str()) {
                text = Cow::Owned(text.replace(hidden.as_str(), HIDDEN));
            }
        }
        if has_password(&text) { Cow::Owned(hide_passwords(&text).into_owned()) } else { text }
    }

    pub(crate) fn line(&mut self, level: LogLevel, line: &str) {
        if self.profile.as_ref().is_some_and(|profile| profile.accept(line)) {
            return;
        }
        self.refill();
        if self.tokens == 0 {
            self.dropped += 1;
            return;
        }
        self.tokens -= 1;
        if self.dropped > 0 {
            let dropped = std::mem::take(&mut self.dropped);
            self.log.line(
                LogLevel::Warn,
                &format!("{dropped} lines of this plugin were dropped: too many per second"),
            );
        }
        let line = self.mask(line.trim_end());
        self.log.line(level, &printable(&line, LINE_BYTES_MAX));
    }

    fn refill(&mut self) {
        let now = self.clock.monotonic();
        let elapsed = now.saturating_sub(self.refilled);
        let lines = elapsed.as_millis() * u128::from(self.lines_per_second) / 1000;
        if lines > 0 {
            let lines = u32::try_from(lines).unwrap_or(u32::MAX);
            self.tokens = self.tokens.saturating_add(lines).min(self.lines_per_second.saturating_mul(BURST));
            self.refilled = now;
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::sync::Mutex;

    use super::*;
    use crate::clock::ManualClock;

    #[derive(Default)]
    pub(in crate::plugin) struct Lines(pub(in crate::plugin) Mutex<Vec<String>>);

    impl PluginLog for Lines {
        fn line(&self, level: LogLevel, line: &str) {
            self.0.lock().unwrap().push(format!("{level:?} {line}"));
        }
    }

    #[test]
    fn secrets_do_not_reach_the_log() {
        let lines = Arc::new(Lines::default());
        let clock = Arc::new(ManualClock::default());
        let mut log = GuardedLog::new(Arc::clone(&lines) as Arc<dyn PluginLog>, clock, 100);
        log.hide("token", b"s3cr3t-token");
        log.hide("pin", b"short");
        log.line(LogLevel::Info, "Bearer s3cr3t-token, short, s3cr3t-token");
        assert_eq!(*lines.0.lock().unwrap(), ["Info Bearer [secret], short, [secret]"]);
    }

    #[test]
    fn the_newest_values_of_every_secret_are_masked() {
        let lines = Arc::new(Lines::default());
        let clock = Arc::new(ManualClock::default());
        let mut log = GuardedLog::new(Arc::clone(&lines) as Arc<dyn PluginLog>, clock, 100);
        for at in 0..100 {
            log.hide(&format!("token-{at}"), format!("value-of-{at:03}").as_bytes());
        }
        for at in [1, 2, 2, 3, 2, 4] {
            log.hide("changing", format!("changing-{at}").as_bytes());
        }
        log.hide("longer", b"changing-4-and-more");
        log.line(
            LogLevel::Info,
            "value-of-000 value-of-099 changing-3 changing-2 changing-4 changing-4-and-more",
        );
        let expected = "Info [secret] [secret] changing-3 [secret] [secret] [secret]";
        assert_eq!(*lines.0.lock().unwrap(), [expected]);
    }

    #[test]
    fn the_passwords_of_urls_are_masked() {
        let log = GuardedLog::new(Arc::new(Lines::default()), Arc::new(ManualClock::default()), 100);
        let log = log.with_passwords_of(r#"{"a":"http://me:pw@host/","b":"http://you:long/password@host"}"#);
        assert_eq!(log.mask("GET me:pw@host, GET you:long"), "GET [secret]@host, GET [secret]");
        assert_eq!(log.mask("long/password ftp://other:one@host"), "[secret] ftp://other:[secret]@host");
    }

    #[test]
    fn control_characters_do_not_reach_the_log() {
        let lines = Arc::new(Lines::default());
        let clock = Arc::new(ManualClock::default());
        let mut log = GuardedLog::new(Arc::clone(&lines) as Arc<dyn PluginLog>, clock, 100);
        log.line(LogLevel::Warn, "a\x1b[31mred\r\nb\n");
        log.line(LogLevel::Warn, &"\u{e9}".repeat(LINE_BYTES_MAX));
        let lines = lines.0.lock().unwrap();
        assert_eq!(lines[0], "Warn a\u{fffd}[31mred\u{fffd}\u{fffd}b");
        assert_eq!(lines[1].len(), "Warn ".len() + LINE_BYTES_MAX);
    }

    #[test]
    fn a_flood_of_lines_is_limited_and_counted() {
        for lines_per_second in [100, 5] {
            let clock = Arc::new(ManualClock::default());
            let lines = Arc::new(Lines::default());
            let (taken, time) = (Arc::clone(&lines) as Arc<dyn PluginLog>, Arc::clone(&clock) as SharedClock);
            let mut log = GuardedLog::new(taken, time, lines_per_second);
            for _ in 0..1000 {
                log.line(LogLevel::Info, "again");
            }
            let at_once = lines_per_second * BURST;
            assert_eq!(lines.0.lock().unwrap().len(), at_once as usize);
            clock.advance(Duration::from_millis(200));
            log.line(LogLevel::Info, "later");
            let lines = lines.0.lock().unwrap();
            let dropped = 1000 - at_once;
            let told = format!("Warn {dropped} lines of this plugin were dropped: too many per second");
            assert_eq!(lines[lines.len() - 2..], [told, "Info later".to_owned()]);
        }
    }
}
