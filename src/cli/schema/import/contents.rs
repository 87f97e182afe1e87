//! Reads all that a registry has, through the routes that every implementation of the API serves.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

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
}

#[derive(Debug, Default)]
pub(super) struct Contents {
    pub(super) versions: BTreeMap<Place, Version>,
    pub(super) soft_deleted: BTreeSet<Place>,
    pub(super) global: Settings,
    pub(super) settings: BTreeMap<String, Settings>,
    /// Subjects in other contexts than the default one. Each context counts its ids by itself.
    pub(super) in_contexts: Vec<String>,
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
        Ok(contents)
    }

    pub(super) fn subjects(&self) -> BTreeSet<&str> {
        self.versions.keys().map(|(subject, _)| subject.as_str()).collect()
    }
}
