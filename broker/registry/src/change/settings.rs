//! Compatibility levels, other settings and modes, of subjects and of the whole registry.

use serde_json::{Value, json};

use super::{Change, check_subject, check_writable, unsupported};
use crate::error::RegistryError;
use crate::json::{Level, Mode};
use crate::record::{Key, to_json};
use crate::state::{Config, LEVEL_FIELD, State};

/// The name of the level in `PUT /config`.
const LEVEL_IN_REQUEST: &str = "compatibility";
const CONFIG_BYTES_MAX: usize = 64 << 10;

/// Returns the settings as `GET /config` shows them, which always have a level.
pub(crate) fn config(state: &State, subject: Option<&str>, or_global: bool) -> Result<Config, RegistryError> {
    let own = state.own_config(subject);
    if let Some(subject) = subject.filter(|_| own.is_none() && !or_global) {
        return Err(RegistryError::NoConfig(subject.to_owned()));
    }
    let global = state.own_config(None).filter(|_| or_global);
    let mut config: Config =
        global.into_iter().chain(own).flatten().map(|(a, b)| (a.clone(), b.clone())).collect();
    config.insert(LEVEL_FIELD.to_owned(), state.level(subject.unwrap_or_default()).as_str().into());
    Ok(config)
}

/// Changes the settings that the request has, and keeps the others. Answers with the request.
pub(crate) fn set_config(
    state: &State,
    subject: Option<&str>,
    mut request: Config,
) -> Result<Change<Config>, RegistryError> {
    subject.map_or(Ok(()), check_subject)?;
    request.retain(|_, value| !value.is_null());
    let level = [LEVEL_FIELD, LEVEL_IN_REQUEST].into_iter().filter_map(|name| request.remove(name)).last();
    unsupported::check_settings(&request, state.mode(subject) == Mode::Import)?;
    let mut config = state.own_config(subject).cloned().unwrap_or_default();
    config.extend(request.clone());
    match level {
        Some(level) => {
            let level: Level = text_of(&level).parse().map_err(RegistryError::InvalidLevel)?;
            config.insert(LEVEL_FIELD.to_owned(), level.as_str().into());
            request.insert(LEVEL_IN_REQUEST.to_owned(), level.as_str().into());
        }
        None if request.is_empty() => {
            return Err(RegistryError::InvalidLevel("the request has no field \"compatibility\"".to_owned()));
        }
        None => {}
    }
    check_writable(state, subject)?;
    if to_json(&config).len() > CONFIG_BYTES_MAX {
        return Err(RegistryError::TooLarge(format!("the settings have more than {CONFIG_BYTES_MAX} bytes")));
    }
    if state.own_config(subject) == Some(&config) {
        return Ok(Change::none(request));
    }
    config.insert("subject".to_owned(), subject.into());
    let key = Key::Config { subject: subject.map(str::to_owned) };
    Ok(Change { records: vec![key.with(&config)], answer: request })
}

pub(crate) fn set_level(state: &State, subject: &str, level: Level) -> Result<Change<()>, RegistryError> {
    let request = Config::from_iter([(LEVEL_IN_REQUEST.to_owned(), level.as_str().into())]);
    Ok(set_config(state, Some(subject), request)?.map(drop))
}

/// Answers with the settings that were there.
pub(crate) fn delete_config(state: &State, subject: Option<&str>) -> Result<Change<Config>, RegistryError> {
    let no_subject = |_| RegistryError::NoSubject(subject.unwrap_or_default().to_owned());
    let answer = config(state, subject, false).map_err(no_subject)?;
    check_writable(state, subject)?;
    let key = Key::Config { subject: subject.map(str::to_owned) };
    let records = state.own_config(subject).map(|_| state.tombstones(&key)).unwrap_or_default();
    Ok(Change { records, answer })
}

pub(crate) fn mode(state: &State, subject: Option<&str>, or_global: bool) -> Result<Mode, RegistryError> {
    match subject {
        Some(name) if !or_global => {
            state.own_mode(subject).ok_or_else(|| RegistryError::NoMode(name.to_owned()))
        }
        _ => Ok(state.mode(subject)),
    }
}

pub(crate) fn mode_in(request: &Config) -> Result<Mode, RegistryError> {
    text_of(request.get("mode").unwrap_or(&Value::Null)).parse().map_err(RegistryError::InvalidMode)
}

pub(crate) fn set_mode(
    state: &State,
    subject: Option<&str>,
    mode: Mode,
    is_forced: bool,
) -> Result<Change<Mode>, RegistryError> {
    subject.map_or(Ok(()), check_subject)?;
    let has_versions = || match subject {
        Some(subject) => state.latest(subject).is_some(),
        None => state.all_versions().any(|version| !version.is_deleted),
    };
    if mode == Mode::Import && !is_forced && state.mode(subject) != Mode::Import && has_versions() {
        let why = "Cannot import since found existing subjects: add force=true to import beside them";
        return Err(RegistryError::NotPermitted(why.to_owned()));
    }
    let key = Key::Mode { subject: subject.map(str::to_owned) };
    Ok(Change { records: vec![key.with(&json!({ "subject": subject, "mode": mode }))], answer: mode })
}

/// Answers with the mode that was there.
pub(crate) fn delete_mode(state: &State, subject: Option<&str>) -> Result<Change<Mode>, RegistryError> {
    match (state.own_mode(subject), subject) {
        (Some(answer), _) => Ok(Change {
            records: state.tombstones(&Key::Mode { subject: subject.map(str::to_owned) }),
            answer,
        }),
        (None, Some(subject)) => Err(RegistryError::NoSubject(subject.to_owned())),
        (None, None) => Ok(Change::none(Mode::default())),
    }
}

fn text_of(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
