//! Loads the configuration: defaults < file that secures the node < file < environment < flags. An error names the
//! place of the mistake.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use derive_more::Display;

use super::broker::{BROKER_CONFIGS, BrokerConfig, INTER_BROKER, broker_config};
use super::definition::{ConfigError, InvalidValue};
use super::kafka_keys::{consequence, is_kafka_key, names_other_nodes};
use super::listener_settings::ListenerSettings;
use super::providers::{Providers, is_provider_key};
use super::unhonoured::{self, Unhonoured};
use super::{PropertiesError, Property, parse_properties};

/// `log.retention.ms` is `MILLSTREAM_CONFIG_LOG_RETENTION_MS` in the environment. Only Millstream uses this prefix, so
/// an unknown key after it is a mistake. As in Kafka's Docker image, `__` stands for `_`, and `___` for `-`.
pub const ENVIRONMENT_PREFIX: &str = "MILLSTREAM_CONFIG_";

/// The sources of settings, besides the defaults. They have secrets, so they can't be printed.
#[derive(Default)]
pub struct Sources<'a> {
    /// The file that secures the node: its path, and its text. Certificates without a directory are beside it.
    pub security: Option<(&'a Path, &'a str)>,
    /// A file's path, for messages, and its text.
    pub file: Option<(&'a Path, &'a str)>,
    /// Variables of the process. Those without the prefix are for providers only.
    pub environment: Vec<(String, String)>,
    /// Keys that the command line sets.
    pub flags: Vec<(&'a str, String)>,
}

/// Keys whose values are files beside the one that secures the node, so that its directory can be moved.
const FILES_OF_SECURITY: [&str; 3] =
    ["ssl.keystore.location", "ssl.truststore.location", "ssl.authority.location"];
/// Earlier releases ignored the keys that begin like this, so their nodes may have them twice. The last one wins.
const REPEATABLE: [&str; 8] = [
    "config.providers",
    "sasl.oauthbearer.allow.",
    "ssl.cipher.suites",
    "ssl.key.password",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.truststore.password",
    "ssl.truststore.type",
];
const PROTOCOLS: &str = "listener.security.protocol.map";

/// An explicit value. It may be a secret.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Setting {
    pub value: String,
    pub origin: Origin,
    /// The text with its variables, if a provider has replaced some. Messages show it in place of the value.
    pub written: Option<String>,
}

impl Setting {
    pub(super) fn new(value: &str, origin: Origin) -> Self {
        Self { value: value.to_owned(), origin, written: None }
    }

    /// Returns an error of this setting with its place, and without the values of providers.
    fn failed(self, mut error: ConfigError) -> LoadError {
        if let Some(written) = self.written {
            if let ConfigError::Invalid { reason: InvalidValue::Duplicate(entry), .. } = &mut error {
                "(hidden)".clone_into(entry);
            }
            if let ConfigError::Invalid { value, .. } | ConfigError::Conflict { value, .. } = &mut error {
                *value = written;
            }
        }
        LoadError::Setting { origin: self.origin, error }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Display)]
pub enum Origin {
    #[display("{}:{line}", path.display())]
    File { path: PathBuf, line: usize },
    #[display("environment variable {variable}")]
    Environment { variable: String },
    #[display("command line")]
    Flag,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoadError {
    #[error("{}:{}: {error}", .path.display(), .error.line())]
    Syntax { path: PathBuf, error: PropertiesError },
    #[error("{}:{line}: {name} is already set on line {earlier}", .path.display())]
    Repeated { path: PathBuf, line: usize, name: &'static str, earlier: usize },
    #[error("{origin}: {error}")]
    Setting { origin: Origin, error: ConfigError },
    #[error("{0}")]
    Variable(String),
    #[error("{0}")]
    Whole(ConfigError),
}

/// A configuration, and the warnings for its operator.
#[derive(Debug)]
pub struct Loaded {
    pub config: BrokerConfig,
    /// Settings that do less than they would in a Kafka broker.
    pub warnings: Vec<String>,
    /// Security settings that do not take effect. A node must not start with them unnoticed.
    pub unhonoured: Vec<Unhonoured>,
}

impl BrokerConfig {
    pub fn load(sources: &Sources<'_>) -> Result<Loaded, LoadError> {
        let mut settings = Settings::read(sources)?;
        match Self::from_settings(settings.explicit.clone(), settings.of_listeners.clone()) {
            Ok(config) => {
                let unhonoured = settings.take_unhonoured(&config);
                Ok(Loaded { warnings: settings.warnings(&config), unhonoured, config })
            }
            Err(error) => Err(settings.located(error)),
        }
    }

    /// Returns the data directory. Checks each setting, but not how they fit together: a file in this directory may
    /// have the missing ones.
    pub fn data_dir_of(sources: &Sources<'_>) -> Result<PathBuf, LoadError> {
        let settings = Settings::read(sources)?;
        let set = settings.explicit.get("data.dir").map(|setting| PathBuf::from(setting.value.trim()));
        Ok(set.unwrap_or_else(|| Self::default().data_dir))
    }

    /// Returns true if one of the sources sets this key.
    pub fn is_set_in(sources: &Sources<'_>, key: &str) -> Result<bool, LoadError> {
        Ok(Settings::read(sources)?.explicit.contains_key(key))
    }
}

/// The settings of the sources that were read so far.
#[derive(Default)]
struct Settings {
    explicit: BTreeMap<&'static str, Setting>,
    of_listeners: ListenerSettings,
    /// Keys that only Kafka's brokers know, in the order in which they were read.
    ignored: Vec<(String, Setting)>,
    /// Providers that are not served, and variables that can't be resolved.
    unresolved: Vec<Unhonoured>,
}

/// Returns the settings of a file, in their order.
fn read_file(file: Option<(&Path, &str)>) -> Result<Vec<(String, Setting)>, LoadError> {
    let Some((path, text)) = file else { return Ok(Vec::new()) };
    let properties =
        parse_properties(text).map_err(|error| LoadError::Syntax { path: path.to_owned(), error })?;
    let setting = |property: Property| {
        let origin = Origin::File { path: path.to_owned(), line: property.line };
        (property.key, Setting::new(&property.value, origin))
    };
    Ok(properties.into_iter().map(setting).collect())
}

/// Returns the settings of the file, the environment and the command line, the strongest last.
fn read_operators(sources: &Sources<'_>) -> Result<Vec<(String, Setting)>, LoadError> {
    let mut all = read_file(sources.file)?;
    for (variable, value) in &sources.environment {
        if let Some(suffix) = variable.strip_prefix(ENVIRONMENT_PREFIX) {
            let key = suffix.to_ascii_lowercase().replace("___", "-").replace('_', ".").replace("..", "_");
            all.push((key, Setting::new(value, Origin::Environment { variable: variable.clone() })));
        }
    }
    all.extend(
        sources.flags.iter().map(|(key, value)| ((*key).to_owned(), Setting::new(value, Origin::Flag))),
    );
    Ok(all)
}

impl Settings {
    fn read(sources: &Sources<'_>) -> Result<Self, LoadError> {
        let secured = read_file(sources.security)?;
        let of_operator = read_operators(sources)?;
        let all =
            secured.iter().chain(&of_operator).map(|(key, setting)| (key.as_str(), setting.value.as_str()));
        let providers = Providers::new(all, &sources.environment);
        let mut settings = Self::default();
        for key in providers.unserved() {
            let remedy = "set it to FileConfigProvider, DirectoryConfigProvider or EnvVarConfigProvider of the package \
                          org.apache.kafka.common.config.provider, or remove the name from config.providers";
            settings.unresolved.push(Unhonoured::new(&key, None, "names no provider that is served", remedy));
        }
        for (key, setting) in secured {
            settings.resolve_and_set(&key, setting, &providers)?;
        }
        if let Some((path, _)) = sources.security {
            settings.find_files_in(path.parent().unwrap_or(Path::new("")));
        }
        let secured_protocols = settings.explicit.get(PROTOCOLS).map(|setting| setting.value.clone());
        for (key, setting) in of_operator {
            settings.resolve_and_set(&key, setting, &providers)?;
        }
        if let Some(secured) = secured_protocols {
            settings.keep_protocols(&secured);
        }
        Ok(settings)
    }

    /// Adds the directory to the names of files that have none.
    fn find_files_in(&mut self, dir: &Path) {
        for key in FILES_OF_SECURITY {
            if let Some(setting) = self.explicit.get_mut(key) {
                setting.value = dir.join(setting.value.trim()).display().to_string();
            }
        }
    }

    /// Keeps the protocols of listeners that a later source does not name. Otherwise its map for some listeners would
    /// take TLS and passwords away from the others.
    fn keep_protocols(&mut self, secured: &str) {
        let Some(Setting { value, .. }) = self.explicit.get_mut(PROTOCOLS) else { return };
        let name = |pair: &str| pair.split(':').next().unwrap_or_default().trim().to_ascii_uppercase();
        let named: Vec<String> = value.split(',').map(name).collect();
        for pair in secured.split(',').filter(|pair| !named.contains(&name(pair))) {
            if !value.trim().is_empty() {
                value.push(',');
            }
            value.push_str(pair);
        }
    }

    fn resolve_and_set(
        &mut self,
        key: &str,
        mut setting: Setting,
        providers: &Providers<'_>,
    ) -> Result<(), LoadError> {
        let (value, error) = providers.resolve(&setting.value);
        if value != setting.value {
            setting.written = Some(std::mem::replace(&mut setting.value, value));
        }
        let Some(error) = error else { return self.set(key, setting) };
        let remedy = "correct the variable, or the settings of its provider";
        let unresolved =
            Unhonoured::new(key, Some(&setting.origin), &format!("has no value: {error}"), remedy);
        // Earlier releases took the variable literally. If that is a valid value, their nodes may still start.
        self.set(key, setting).map_err(|_| LoadError::Variable(unresolved.what.clone()))?;
        self.of_listeners.remove_unresolved_users(key);
        self.unresolved.push(unresolved);
        Ok(())
    }

    /// Checks and sets one key.
    fn set(&mut self, key: &str, mut setting: Setting) -> Result<(), LoadError> {
        match self.of_listeners.set(key, setting.clone()) {
            Ok(is_taken) if is_taken || is_provider_key(key) => return Ok(()),
            Ok(_) => {}
            Err(error) => return Err(setting.failed(error)),
        }
        if is_kafka_key(key) && !BROKER_CONFIGS.iter().any(|def| def.name == key) {
            self.ignored.retain(|(earlier, _)| earlier != key);
            self.ignored.push((key.to_owned(), setting));
            return Ok(());
        }
        let name = match broker_config(key)
            .and_then(|def| def.convert_and_validate(&mut setting.value).map(|()| def.name))
        {
            Ok(name) => name,
            Err(error) => return Err(setting.failed(error)),
        };
        let origin = setting.origin.clone();
        match (self.explicit.insert(name, setting).map(|replaced| replaced.origin), origin) {
            (Some(Origin::File { path: first, line: earlier }), Origin::File { path, line })
                if first == path && !REPEATABLE.iter().any(|start| name.starts_with(start)) =>
            {
                Err(LoadError::Repeated { path, line, name, earlier })
            }
            _ => Ok(()),
        }
    }

    /// Returns the security settings that do not take effect. They get no warning besides.
    fn take_unhonoured(&mut self, config: &BrokerConfig) -> Vec<Unhonoured> {
        let mut found = std::mem::take(&mut self.unresolved);
        let is_exposed = unhonoured::exposes_inter_broker(config);
        self.ignored.retain(|(key, setting)| {
            let of_brokers = unhonoured::inter_broker_security(key, setting, config).filter(|_| is_exposed);
            let count = found.len();
            found.extend(of_brokers.or_else(|| unhonoured::of_ignored(key, setting, config)));
            found.len() == count
        });
        found.extend(unhonoured::of_served(config));
        for name in self.of_listeners.names().filter(|name| self.is_misspelt(name, config)) {
            let what = format!("has no effect: listeners has no {}", name.to_ascii_uppercase());
            let remedy = "correct the listener's name, or remove these keys";
            found.push(Unhonoured::new(&format!("listener.name.{name}.*"), None, &what, remedy));
        }
        // Several listeners may have the same setting.
        let mut seen = BTreeSet::new();
        found.retain(|found| seen.insert(found.what.clone()));
        found
    }

    /// Returns true if nothing but its own settings names a listener. A file may be for several brokers, of which only
    /// some have a listener of its map, and the command line or the environment may have replaced its listeners.
    fn is_misspelt(&self, listener: &str, config: &BrokerConfig) -> bool {
        let origin = self.explicit.get("listeners").map(|setting| &setting.origin);
        let mut mapped = config.listener_names().protocols.iter();
        !is_served(listener, config)
            && matches!(origin, None | Some(Origin::File { .. }))
            && !mapped.any(|mapped| mapped.name.eq_ignore_ascii_case(listener))
    }

    /// Adds the place of the setting that causes the error.
    fn located(mut self, error: ConfigError) -> LoadError {
        let name = match &error {
            ConfigError::Conflict { name, .. } | ConfigError::Invalid { name, .. } => *name,
            _ => return LoadError::Whole(error),
        };
        match self.explicit.remove(name) {
            Some(setting) => setting.failed(error),
            None => LoadError::Whole(error),
        }
    }

    fn warnings(&self, config: &BrokerConfig) -> Vec<String> {
        let mut warnings = Vec::new();
        let mut names: Vec<&str> = Vec::new();
        let values: Vec<(&str, &str)> =
            self.ignored.iter().map(|(name, setting)| (name.as_str(), setting.value.as_str())).collect();
        let other_nodes = names_other_nodes(&values)
            .filter(|_| config.cluster_join.is_none() && config.cluster_seeds.is_none());
        for (name, setting) in &self.ignored {
            if let Some(Unhonoured { what, remedy, .. }) =
                unhonoured::inter_broker_security(name, setting, config)
            {
                warnings.push(format!("{what}: {remedy}"));
                continue;
            }
            let origin = &setting.origin;
            let own_cluster = "a new broker begins a cluster of its own unless cluster.join names a broker";
            match consequence(name).or((other_nodes == Some(name.as_str())).then_some(own_cluster)) {
                Some(consequence) => warnings.push(format!("{origin}: {name} is ignored: {consequence}")),
                None => names.push(name),
            }
        }
        if !names.is_empty() {
            let names = names.join(", ");
            warnings.push(format!("Millstream ignores these keys of Apache Kafka: {names}"));
        }
        warnings.extend(unserved_cipher_suites(config));
        warnings.extend(config.unserved_assignors());
        warnings.extend(self.quoted_values());
        warnings.extend(self.joined_super_users(config));
        warnings.extend(self.advertised_elsewhere(config));
        warnings.extend(self.unknown_listeners(config));
        warnings
    }

    /// Returns a warning for each value in quotes. They are part of the value, as in Kafka, so `data.dir="/d"` is
    /// another directory than `/d`.
    fn quoted_values(&self) -> Vec<String> {
        let is_quoted = |value: &str| {
            let value = value.trim();
            value.len() > 1
                && ['"', '\''].iter().any(|quote| value.starts_with(*quote) && value.ends_with(*quote))
        };
        let quoted = self.explicit.iter().filter(|(_, setting)| is_quoted(&setting.value));
        quoted
            .map(|(name, Setting { origin, .. })| {
                format!("{origin}: the quotes are part of the value of {name}")
            })
            .collect()
    }

    /// Returns a warning if a comma separates principals, because they are then taken for one.
    fn joined_super_users(&self, config: &BrokerConfig) -> Option<String> {
        let is_joined =
            |users: &str| users.split(',').skip(1).any(|next| next.trim_start().starts_with("User:"));
        let Setting { origin, .. } = self.explicit.get("super.users")?;
        config.super_users().any(is_joined).then(|| {
            format!("{origin}: semicolons separate the principals of super.users: with a comma, they are one")
        })
    }

    /// Returns a warning for each listener that has settings, but is not served.
    fn unknown_listeners(&self, config: &BrokerConfig) -> Vec<String> {
        let is_known = |name: &str| is_served(name, config);
        let advertised = config.advertised().iter().filter(|listener| !is_known(&listener.name));
        let advertised = advertised.map(|listener| {
            let name = &listener.name;
            format!(
                "clients are not told to connect to {listener} (advertised.listeners): listeners has no {name}"
            )
        });
        let own = self.of_listeners.names().filter(|name| !is_known(name) && !self.is_misspelt(name, config));
        let own = own.map(|name| {
            format!("listener.name.{name}.* has no effect: listeners has no {}", name.to_ascii_uppercase())
        });
        advertised.chain(own).collect()
    }

    /// Returns a warning if clients get the port in the file, although the environment or the command line has changed
    /// the listener's.
    fn advertised_elsewhere(&self, config: &BrokerConfig) -> Option<String> {
        let is_in_file =
            |name: &str| self.explicit.get(name).map(|setting| matches!(setting.origin, Origin::File { .. }));
        let is_changed = is_in_file("advertised.listeners")? && !is_in_file("listeners")?;
        let (served, advertised) = (&config.listeners[0].address, &config.advertised()[0].address);
        (is_changed && served.port != advertised.port).then(|| {
            format!(
                "clients are told to connect to {advertised} (advertised.listeners), but {served} is served"
            )
        })
    }
}

/// Returns true if the broker has this listener, or if it is that of a Kafka controller.
fn is_served(name: &str, config: &BrokerConfig) -> bool {
    let of_clients = config.listeners.iter().map(|listener| listener.name.as_str());
    let of_controllers = config.listener_names().controllers.iter().map(String::as_str);
    let mut known = of_clients.chain(of_controllers).chain([BrokerConfig::ADMIN_LISTENER, INTER_BROKER]);
    known.any(|known| known.eq_ignore_ascii_case(name))
}

/// Returns a warning if clients can't use some of the cipher suites that the configuration allows.
fn unserved_cipher_suites(config: &BrokerConfig) -> Option<String> {
    let mut names = BTreeSet::new();
    for own in config.listeners_with_tls().map(|listener| config.of_listener(listener)) {
        if own.cipher_suites_error().is_none() {
            names.extend(own.unserved_cipher_suites().map(str::to_owned));
        }
    }
    let names = Vec::from_iter(names).join(", ");
    (!names.is_empty()).then(|| format!("these suites of ssl.cipher.suites are not served: {names}"))
}
