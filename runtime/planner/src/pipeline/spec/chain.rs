//! The keys `plugin`, `config` and `plugins` of a part.

use millstream_description::Description;

use super::super::fields::{Fields, string, strings};
use super::super::node::{Node, Value};
use super::super::plan::Step;
use super::super::problem::Problems;
use super::{PluginUse, StageDefinition};
use crate::stage::PLUGINS_MAX;

impl StageDefinition {
    pub fn descriptions(&self) -> impl Iterator<Item = &Description> {
        self.plugins.iter().map(|used| &used.step.description)
    }
}

pub(super) fn plugin_uses(fields: &mut Fields<'_>, what: &str, problems: &mut Problems) -> Vec<PluginUse> {
    let one = fields.string("plugin", problems);
    let config = fields.take("config");
    let several = fields.take("plugins");
    match (one, config, several) {
        (Some((name, place)), config, None) => {
            vec![PluginUse { name, place, config: config.map(Node::to_json), step: Step::default() }]
        }
        (Some((_, place)), _, Some(_)) => {
            let remedy = "put the plugin into the list".to_owned();
            problems.error(place, format!("{what} has both \"plugin\" and \"plugins\""), Some(remedy));
            Vec::new()
        }
        (None, Some(config), _) => {
            let remedy = "put it under a plugin: \"plugins: [{plugin: NAME, config: ...}]\"".to_owned();
            problems.error(config.place, format!("\"config\" of {what} belongs to no plugin"), Some(remedy));
            Vec::new()
        }
        (None, None, None) => Vec::new(),
        (None, None, Some(list)) => plugin_list(list, what, problems),
    }
}

fn plugin_list(node: &Node, what: &str, problems: &mut Problems) -> Vec<PluginUse> {
    let Value::List(list) = &node.value else {
        let names = strings(node, &format!("\"plugins\" of {what}"), problems);
        return names
            .into_iter()
            .map(|(name, place)| PluginUse { name, place, config: None, step: Step::default() })
            .collect();
    };
    if list.len() > PLUGINS_MAX {
        problems.error(node.place, format!("{what} has more than {PLUGINS_MAX} plugins"), None);
    }
    let one = |node: &Node, problems: &mut Problems| {
        if !matches!(node.value, Value::Map(_)) {
            let name = string(node, &format!("a plugin of {what}"), problems)?;
            return Some(PluginUse { name, place: node.place, config: None, step: Step::default() });
        }
        let mut fields = Fields::of(node, &format!("a plugin of {what}"), problems)?;
        let name = fields.require("plugin", problems);
        let name = name.and_then(|node| {
            Some((string(node, &format!("\"plugin\" of a plugin of {what}"), problems)?, node.place))
        });
        let config = fields.take("config").map(Node::to_json);
        fields.finish(problems);
        let (name, place) = name?;
        Some(PluginUse { name, place, config, step: Step::default() })
    };
    list.iter().filter_map(|node| one(node, problems)).collect()
}
