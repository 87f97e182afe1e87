//! Reads all that a registry has, through the routes that every implementation of the API serves.

use std::collections::{BTreeMap, BTreeSet};

use millstream_registry::rules::{is_added_to_versions, is_off};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::admin::registry::{RegistryClient, Version, path_of};
use crate::terminal::failure::Failure;

/// A subject and the number of a version.
pub(super) type Place = (String, i32);

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Settings {
    #[serde(rename(deserialize = "compatibilityLevel"), skip_serializing_if = "Option::is_none")]
    pub(super) compatibility: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) normalize: Option<bool>,
    /// The metadata and the rules for new versions.
    #[serde(flatten)]
    pub(super) added: BTreeMap<String, Value>,
}

#[derive(Debug, Default)]
pub(super) struct Contents {
    pub(super) versions: BTreeMap<Place, Version>,
    pub(super) soft_deleted: BTreeSet<Place>,
    pub(super) global: Settings,
    pub(super) settings: BTreeMap<String, Settings>,
    /// Subjects in other contexts than the default one. Each context counts its ids by itself.
    pub(super) in_contexts: Vec<String>,
    /// The names of settings that would have no effect here.
    pub(super) unsupported: BTreeSet<String>,
}

impl Contents {
    pub(super) fn read(registry: &RegistryClient) -> Result<Self, Failure> {
        let subjects: Vec<String> = registry.get("/subjects?deleted=true")?;
        let mut contents = Self { global: registry.find("/config")?.unwrap_or_default(), ..Self::default() };
        for subject in subjects {
            if subject.starts_with(":.") {
                contents.in_contexts.push(subject);
                continue;
            }
            // In this order, a version that is registered meanwhile is not taken for deleted.
            let all = registry.versions(&subject, true)?;
            let live = BTreeSet::from_iter(registry.versions(&subject, false)?);
            for number in all {
                contents
                    .versions
                    .insert((subject.clone(), number), registry.version(&subject, Some(number))?);
                if !live.contains(&number) {
                    contents.soft_deleted.insert((subject.clone(), number));
                }
            }
            if let Some(settings) = registry.find(&path_of("/config", &subject))? {
                contents.settings.insert(subject, settings);
            }
        }
        for settings in contents.settings.values_mut().chain([&mut contents.global]) {
            settings.added.retain(|_, value| !is_off(value));
            contents
                .unsupported
                .extend(settings.added.keys().filter(|name| !is_added_to_versions(name)).cloned());
            settings.added.retain(|name, _| is_added_to_versions(name));
        }
        Ok(contents)
    }

    pub(super) fn subjects(&self) -> BTreeSet<&str> {
        self.versions.keys().map(|(subject, _)| subject.as_str()).collect()
    }
}
