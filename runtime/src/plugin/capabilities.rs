//! The capabilities of an instance besides time and memory: the grants of its pipeline, the node's environment, and
//! metrics.

use std::fs::File;
use std::sync::Arc;

use wasmtime::component::Resource;

use super::bindings::imports::{config, metrics, secrets};
use super::expected::Expected;
use super::host::HostState;
use super::metrics::{MetricError, PluginMetrics};
use super::prefixes::PipelinePrefixes;
use crate::environment::Environment;
use crate::grants::Grants;

/// See the module's documentation.
#[derive(Clone)]
pub struct Capabilities {
    pub(crate) grants: Grants,
    /// The `edition` of the pipeline's file, unless that is the first.
    pub(crate) edition: Option<u8>,
    pub(crate) environment: Environment,
    pub(crate) metrics: Arc<PluginMetrics>,
    pub(crate) expected: Arc<Expected>,
    pub(crate) prefixes: PipelinePrefixes,
    /// True if earlier stages can change the order in which the records of a group arrive.
    pub(crate) is_reordered: bool,
    /// True if the pipeline's file has `ties: any`.
    pub(crate) takes_any_tie: bool,
    /// The name of the view that the instance belongs to.
    pub(crate) view: Option<Arc<str>>,
    /// The pipeline of the instance, and the consumer group of its stage. Both are empty in a trial.
    pub(crate) pipeline: String,
    pub(crate) group: String,
    /// True if it may use a schema only while the registry confirms it. The legacy rules let it go on.
    pub(crate) needs_confirmed_schemas: bool,
}

impl Capabilities {
    /// Creates capabilities whose metrics are not exported, for the trial of a plugin.
    pub fn for_trial(grants: Grants, environment: Environment) -> Self {
        let metrics = Arc::new(PluginMetrics::unexported());
        let (expected, prefixes) = Default::default();
        Self {
            grants,
            edition: None,
            environment,
            metrics,
            expected,
            prefixes,
            is_reordered: false,
            takes_any_tie: false,
            view: None,
            pipeline: String::new(),
            group: String::new(),
            needs_confirmed_schemas: false,
        }
    }
}

impl Default for Capabilities {
    /// No grants, an empty environment, and metrics that are not exported.
    fn default() -> Self {
        Self::for_trial(Grants::default(), Environment::default())
    }
}

/// A granted file that a plugin has opened.
#[expect(unreachable_pub, reason = "the generated code exports it again")]
pub struct OpenFile(pub(crate) Arc<File>);

/// The name of a granted secret. The secret is read each time it is used.
#[expect(unreachable_pub, reason = "the generated code exports it again")]
pub struct SecretHandle(pub(crate) String);

impl HostState {
    pub(crate) fn secret_of(&self, secret: &Resource<SecretHandle>) -> Result<&SecretHandle, secrets::Error> {
        self.table.get(secret).map_err(unavailable)
    }
}

impl config::Host for HostState {
    async fn get(&mut self) -> String {
        self.config.to_string()
    }
}

/// The counter with which a plugin with state reports late records to its stage.
const LATE_RECORDS: &str = "late_records";

impl metrics::Host for HostState {
    async fn counter(&mut self, name: String, by: u64) -> Result<(), metrics::Error> {
        if let Some(call) = self.state.call.as_mut().filter(|_| name == LATE_RECORDS) {
            call.count_late(by);
        }
        self.capabilities.metrics.counter(&name, by).map_err(invalid)
    }

    async fn gauge(&mut self, name: String, value: f64) -> Result<(), metrics::Error> {
        self.capabilities.metrics.gauge(&name, value).map_err(invalid)
    }

    async fn histogram(&mut self, name: String, value: f64) -> Result<(), metrics::Error> {
        self.capabilities.metrics.histogram(&name, value).map_err(invalid)
    }
}

fn invalid(error: MetricError) -> metrics::Error {
    metrics::Error::Invalid(error.to_string())
}

impl secrets::Host for HostState {
    async fn get(&mut self, name: String) -> Result<Resource<SecretHandle>, secrets::Error> {
        if !self.capabilities.grants.secrets.contains(&name) {
            return Err(secrets::Error::NotGranted(format!("the pipeline grants no secret {name:?}")));
        }
        self.capabilities
            .environment
            .secrets
            .read(&name)
            .inspect_err(|error| self.calls.lacks_secret(&name, error))
            .map_err(unavailable)?;
        self.table.push(SecretHandle(name)).map_err(unavailable)
    }
}

impl secrets::HostSecret for HostState {
    async fn reference(&mut self, secret: Resource<SecretHandle>) -> Result<String, secrets::Error> {
        let SecretHandle(name) = self.table.get(&secret).map_err(unavailable)?;
        Ok(self.references.of(name))
    }

    async fn reveal(&mut self, secret: Resource<SecretHandle>) -> Result<Vec<u8>, secrets::Error> {
        let SecretHandle(name) = self.secret_of(&secret)?;
        let name = name.clone();
        let secret = self
            .capabilities
            .environment
            .secrets
            .read(&name)
            .inspect_err(|error| self.calls.lacks_secret(&name, error))
            .map_err(unavailable)?;
        self.log.lock().hide(&name, secret.as_bytes());
        Ok(secret.as_bytes().to_vec())
    }

    async fn drop(&mut self, secret: Resource<SecretHandle>) -> wasmtime::Result<()> {
        self.table.delete(secret)?;
        Ok(())
    }
}

fn unavailable(error: impl std::fmt::Display) -> secrets::Error {
    secrets::Error::Unavailable(error.to_string())
}
