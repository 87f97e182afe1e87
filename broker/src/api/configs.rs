//! Requests that describe and change the configuration of topics, groups and brokers.

pub(super) mod alter_configs;
pub(super) mod config_target;
pub(super) mod describe_configs;
pub(super) mod incremental_alter_configs;
pub(super) mod list_config_resources;
