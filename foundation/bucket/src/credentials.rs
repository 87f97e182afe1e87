//! Keeps the current keys, and renews them when half of their remaining time is over.

mod source;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use millstream_base::clock::{SharedClock, SystemClock};
use parking_lot::Mutex;

pub(crate) use self::source::Keys;

use self::source::{Source, Sts};
use crate::failure::RequestError;
use crate::settings::{Settings, SettingsError};

/// The shortest time between two requests for keys.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The longest time until keys without an end are read again, or until a failed renewal is repeated.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The keys of a node, of a worker or of a command. They are first asked for when a request needs them.
pub struct Credentials {
    source: Source,
    /// A role that is assumed with the keys of the source.
    role: Option<Sts>,
    pub(crate) clock: SharedClock,
    last: Mutex<Option<Fetched>>,
    /// Locked while the source is asked.
    turn: Mutex<()>,
}

#[derive(Clone)]
struct Fetched {
    keys: Result<Arc<Keys>, RequestError>,
    at: Duration,
    renew_after: Duration,
}

impl Credentials {
    pub(crate) fn new(settings: &Settings) -> Result<Self, SettingsError> {
        Ok(Self {
            source: Source::new(settings)?,
            role: None,
            clock: SystemClock::shared(),
            last: Mutex::default(),
            turn: Mutex::default(),
        })
    }

    pub(crate) fn assuming(self, role: &str, settings: &Settings) -> Result<Self, SettingsError> {
        Ok(Self { role: Some(Sts::new(role, settings)?), ..self })
    }

    /// Returns the file with the keys, or with the token for which they are issued.
    pub fn file(&self) -> Option<&Path> {
        self.source.file()
    }

    /// Returns `None` if the keys are not those of a role. Otherwise, returns the addresses at which a service gives them
    /// to any program on this machine.
    pub fn role_addresses(&self) -> Option<Vec<SocketAddr>> {
        self.source.role_addresses()
    }

    /// Renews the keys soon, because a server has refused a request.
    pub(crate) fn doubt(&self) {
        if let Some(last) = self.last.lock().as_mut() {
            last.renew_after = INTERVAL_MIN;
        }
    }

    /// Returns keys that are valid now. May block.
    pub(crate) fn current(&self) -> Result<Arc<Keys>, RequestError> {
        let _turn = match (self.turn.try_lock(), self.valid()) {
            (Some(turn), _) => turn,
            (None, Some(keys)) => return Ok(keys),
            (None, None) => self.turn.lock(),
        };
        let last = self.last.lock().clone();
        if let Some(last) = last.filter(|last| self.clock.monotonic() < last.at + last.renew_after) {
            return last.keys;
        }
        let half = |keys: &Keys| self.remaining(keys).map_or(RECHECK_INTERVAL, |time| time / 2);
        let (renew_after, keys) = match (self.fetch(), self.valid()) {
            (Ok(keys), _) => (half(&keys), Ok(Arc::new(keys))),
            (Err(error), Some(old)) => {
                tracing::warn!(%error, "can't renew the AWS credentials: using the previous ones until they expire");
                (half(&old).min(RECHECK_INTERVAL), Ok(old))
            }
            (Err(error), None) => (INTERVAL_MIN, Err(error)),
        };
        let renew_after = renew_after.max(INTERVAL_MIN);
        *self.last.lock() = Some(Fetched { keys: keys.clone(), at: self.clock.monotonic(), renew_after });
        keys
    }

    /// Returns `None` for keys that don't expire.
    pub(crate) fn remaining(&self, keys: &Keys) -> Option<Duration> {
        let ms = keys.expires?.as_millisecond() - self.clock.wall_ms();
        Some(Duration::from_millis(ms.try_into().unwrap_or(0)))
    }

    fn valid(&self) -> Option<Arc<Keys>> {
        let keys = self.last.lock().as_ref()?.keys.clone().ok();
        keys.filter(|keys| self.remaining(keys) != Some(Duration::ZERO))
    }

    fn fetch(&self) -> Result<Keys, RequestError> {
        let keys = self.source.fetch()?;
        match &self.role {
            Some(role) => role.assume(&keys),
            None => Ok(keys),
        }
    }
}

#[cfg(test)]
mod tests {
    use millstream_base::clock::ManualClock;

    use super::*;

    #[test]
    fn variables_of_a_role_have_no_effect_by_default() {
        let mut settings = Settings::default();
        settings.set("AWS_ROLE_ARN", "role");
        settings.set("AWS_WEB_IDENTITY_TOKEN_FILE", "token");
        assert!(matches!(Source::new(&settings), Ok(Source::Environment(_))));
    }

    #[test]
    fn a_changed_file_takes_effect_and_a_broken_one_does_not() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut settings = Settings::default();
        settings.set("aws.credentials", "file");
        settings.set("aws.credentials.file", file.path().to_str().unwrap());
        let clock = Arc::new(ManualClock::default());
        let credentials = Credentials { clock: clock.clone(), ..Credentials::new(&settings).unwrap() };
        let id_with = |text: &str| {
            std::fs::write(&file, text).unwrap();
            clock.advance(RECHECK_INTERVAL);
            credentials.current().map(|keys| keys.credential.key_id.clone())
        };
        let profile =
            |name, id| format!("[{name}]\r\naws_access_key_id = {id}\r\naws_secret_access_key=s=\r\n");
        assert!(id_with(&profile("other", "a")).is_err());
        assert_eq!(id_with(&(profile("other", "a") + &profile("default", "b"))).unwrap(), "b");
        assert_eq!(id_with("").unwrap(), "b");
        assert_eq!(id_with(&profile("default", "c")).unwrap(), "c");
    }
}
