//! Kafka's configuration providers (KIP-297): `${NAME:PATH:KEY}` in a value stands for a text from a properties file,
//! from a file in a directory, or from the environment. No error shows that text.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use millstream_base::gather::Gather as _;
use regex_lite::Regex;

use super::parse_properties;

/// The key with the names of the providers. Their own settings begin with it.
const PROVIDERS: &str = "config.providers";
const PACKAGE: &str = "org.apache.kafka.common.config.provider.";
/// A variable with one of these names is a mistake if no provider has the name. Others are taken literally, as in Kafka.
const USUAL_NAMES: [&str; 4] = ["file", "dir", "directory", "env"];
const PARAMETERS: [&str; 3] = ["class", "param.allowed.paths", "param.allowlist.pattern"];
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// The providers of a configuration.
pub(super) struct Providers<'a> {
    /// The keys that begin with `config.providers`.
    settings: BTreeMap<String, String>,
    environment: &'a [(String, String)],
}

/// Returns true for the settings of a provider that Millstream reads.
pub(super) fn is_provider_key(key: &str) -> bool {
    let rest = key.strip_prefix(PROVIDERS).and_then(|rest| rest.strip_prefix('.')?.split_once('.'));
    rest.is_some_and(|(_, parameter)| PARAMETERS.contains(&parameter))
}

impl<'a> Providers<'a> {
    /// `settings` has the keys and values of the whole configuration. A later one wins.
    pub(super) fn new<'b>(
        settings: impl Iterator<Item = (&'b str, &'b str)>,
        environment: &'a [(String, String)],
    ) -> Self {
        let own = settings.filter(|(key, _)| key.starts_with(PROVIDERS));
        let settings = own.map(|(key, value)| (key.to_owned(), value.trim().to_owned())).gather();
        Self { settings, environment }
    }

    /// Returns the key of each provider's class that is not served.
    pub(super) fn unserved(&self) -> Vec<String> {
        let unserved = self.names().filter(|name| self.class(name).is_none());
        unserved.map(|name| format!("{PROVIDERS}.{name}.class")).collect()
    }

    /// Replaces the variables in a value. A variable that can't be resolved stays, and the first such error is returned.
    pub(super) fn resolve(&self, value: &str) -> (String, Option<String>) {
        let mut resolved = String::new();
        let mut first_error = None;
        let mut rest = value;
        while let Some((before, after)) = rest.split_once("${")
            && let Some((variable, after)) = after.split_once('}')
        {
            let text = self.look_up(variable).unwrap_or_else(|why| {
                first_error.get_or_insert_with(|| format!("${{{variable}}} can't be resolved: {why}"));
                None
            });
            resolved.push_str(before);
            resolved.push_str(&text.unwrap_or_else(|| format!("${{{variable}}}")));
            rest = after;
        }
        resolved.push_str(rest);
        (resolved, first_error)
    }

    /// Returns the text that `NAME:KEY` or `NAME:PATH:KEY` stands for; none if it is no variable.
    fn look_up(&self, variable: &str) -> Result<Option<String>, String> {
        let Some((name, rest)) = variable.split_once(':') else { return Ok(None) };
        let (path, key) = rest.split_once(':').unwrap_or(("", rest));
        if !self.names().any(|known| known == name) {
            return match USUAL_NAMES.contains(&name) {
                true => Err(format!("{PROVIDERS} does not have {name}")),
                false => Ok(None),
            };
        }
        let text = match self.class(name) {
            Some(Class::Environment) if path.is_empty() => self.variable(name, key)?,
            Some(Class::Environment) => return Err("a variable of the environment has no path".to_owned()),
            Some(_) if path.is_empty() => return Err(format!("write it as ${{{name}:PATH:KEY}}")),
            Some(Class::File) => {
                let parsed = parse_properties(&self.read(name, Path::new(path))?);
                let all = parsed.map_err(|error| format!("{path}:{}: {error}", error.line()))?;
                let found = all.into_iter().rfind(|property| property.key == key);
                found.ok_or_else(|| format!("{path} has no key {key}"))?.value
            }
            Some(Class::Directory) if key.contains('/') => {
                return Err(format!("{key} is not the name of a file in {path}"));
            }
            Some(Class::Directory) => {
                self.read(name, &Path::new(path).join(key))?.trim_end_matches(['\r', '\n']).to_owned()
            }
            None => return Err(format!("the class of {name} is not served")),
        };
        Ok(Some(text))
    }

    fn variable(&self, provider: &str, name: &str) -> Result<String, String> {
        if let Some(pattern) = self.setting(provider, "param.allowlist.pattern") {
            let allowed = Regex::new(&format!("^(?:{pattern})$"));
            if !allowed.map_err(|error| format!("allowlist.pattern is invalid: {error}"))?.is_match(name) {
                return Err(format!("allowlist.pattern does not match {name}"));
            }
        }
        let found = self.environment.iter().find(|(known, _)| known == name);
        found.map(|(_, value)| value.clone()).ok_or_else(|| format!("the environment has no {name}"))
    }

    fn read(&self, provider: &str, path: &Path) -> Result<String, String> {
        let failed = |error: std::io::Error| format!("can't read {}: {error}", path.display());
        if let Some(allowed) = self.setting(provider, "param.allowed.paths").filter(|paths| !paths.is_empty())
        {
            // Neither links nor `..` may lead out of the allowed directories.
            let real = path.canonicalize().map_err(failed)?;
            let mut allowed = allowed.split(',').filter_map(|dir| Path::new(dir.trim()).canonicalize().ok());
            if !allowed.any(|dir| real.starts_with(dir)) {
                return Err(format!("{} is outside of allowed.paths", path.display()));
            }
        }
        let mut text = String::new();
        let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_string(&mut text));
        match read.map_err(failed)? as u64 > FILE_BYTES_MAX {
            true => Err(format!("{} is larger than {FILE_BYTES_MAX} bytes", path.display())),
            false => Ok(text.trim_start_matches('\u{feff}').to_owned()),
        }
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        let names = self.settings.get(PROVIDERS).into_iter().flat_map(|names| names.split(','));
        names.map(str::trim).filter(|name| !name.is_empty())
    }

    fn class(&self, provider: &str) -> Option<Class> {
        match self.setting(provider, "class")?.strip_prefix(PACKAGE)? {
            "FileConfigProvider" => Some(Class::File),
            "DirectoryConfigProvider" => Some(Class::Directory),
            "EnvVarConfigProvider" => Some(Class::Environment),
            _ => None,
        }
    }

    fn setting(&self, provider: &str, key: &str) -> Option<&str> {
        self.settings.get(&format!("{PROVIDERS}.{provider}.{key}")).map(String::as_str)
    }
}

enum Class {
    File,
    Directory,
    Environment,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Resolves a value. `DIR` in it stands for a directory with two files.
    fn resolve(value: &str, more: &[(&str, &str)]) -> Result<String, String> {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("other")).unwrap();
        std::fs::write(dir.path().join("all.properties"), "a=old\na=of \\\n  file\n").unwrap();
        std::fs::write(dir.path().join("one"), "of directory\n").unwrap();
        let path = dir.path().to_str().unwrap();
        let classes = [("file", "File"), ("dir", "Directory"), ("e", "EnvVar")].map(|(name, class)| {
            (format!("{PROVIDERS}.{name}.class"), format!("{PACKAGE}{class}ConfigProvider"))
        });
        let mut settings = vec![(PROVIDERS.to_owned(), "file, dir,e,vault".to_owned())];
        settings.extend(classes);
        settings.extend(more.iter().map(|(key, value)| ((*key).to_owned(), value.replace("DIR", path))));
        let environment = [("SECRET".to_owned(), "${e:SECRET}!".to_owned())];
        let settings = settings.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        match Providers::new(settings, &environment).resolve(&value.replace("DIR", path)) {
            (text, None) => Ok(text),
            (_, Some(error)) => Err(error.replace(path, "DIR")),
        }
    }

    #[test]
    fn variables_are_replaced_once() {
        let resolved = resolve("a=${file:DIR/all.properties:a} b=${dir:DIR:one} c=${e:SECRET}", &[]);
        assert_eq!(resolved.unwrap(), "a=of file b=of directory c=${e:SECRET}!");
        for literal in ["", "${", "${name}", "${other:a:b}", "$}{"] {
            assert_eq!(resolve(literal, &[]).unwrap(), literal);
        }
    }

    #[test]
    fn the_error_says_why_a_variable_has_no_value() {
        let paths = [("config.providers.dir.param.allowed.paths", "DIR/other")];
        let pattern = [("config.providers.e.param.allowlist.pattern", "SEC")];
        for (value, more, expected) in [
            ("${file:DIR/all.properties:b}", &[][..], "DIR/all.properties has no key b"),
            ("${file:DIR/none:a}", &[], "can't read DIR/none"),
            ("${file:a}", &[], "write it as ${file:PATH:KEY}"),
            ("${dir:DIR/other:../one}", &[], "is not the name of a file"),
            ("${dir:DIR/other/..:one}", &paths, "outside of allowed.paths"),
            ("${e:MISSING}", &[], "the environment has no MISSING"),
            ("${e:SECRET}", &pattern, "does not match SECRET"),
            ("${env:SECRET}", &[], "config.providers does not have env"),
            ("${vault:a:b}", &[], "the class of vault is not served"),
        ] {
            let error = resolve(value, more).unwrap_err();
            assert!(error.starts_with(value) && error.contains(expected), "{error}");
        }
    }
}
