//! Errors of a plugin, separated by who can fix them.

use std::time::Duration;

use rustix::io::Errno;
use wasmtime::PoolConcurrencyLimitError;

use crate::limits::prefix_limit_reached;
use crate::outputs::OutputError;

/// The reason why a batch was not transformed. After any error except `Retry`, `Service` and `Stop` the instance is gone.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PluginError {
    #[error("the plugin trapped: {message}")]
    Trap {
        /// The cause, with the last lines that the plugin wrote to standard error.
        message: String,
        /// The guest's functions, innermost first.
        backtrace: Vec<String>,
        /// True if the guest has passed more bytes than the host copies.
        has_large_output: bool,
    },
    #[error("the plugin did not answer within {} ms (call_timeout_ms): look for an endless loop, or raise this limit", .budget.as_millis())]
    Timeout { budget: Duration },
    #[error("the plugin was not ready within {} ms (init_timeout_ms)", .budget.as_millis())]
    StartTimeout { budget: Duration },
    #[error("the plugin needed more than its {limit_bytes} bytes of memory (memory_bytes_max)")]
    MemoryLimit { limit_bytes: u64 },
    /// The plugin is not to blame: it works again as soon as the node has free memory for it.
    #[error("{limit}")]
    NodeMemory { limit: SharedMemory },
    /// The plugin is not to blame: its state can't be read now.
    #[error("the plugin's state can't be read: {reason}")]
    State { reason: String },
    /// The plugin is not to blame: the schema registry does not answer now.
    #[error("{reason}")]
    Registry { reason: String },
    /// The plugin is not to blame: a service that it calls is unavailable.
    #[error("{reason}")]
    Service { reason: String },
    #[error("the plugin returned invalid output: {0}")]
    InvalidOutput(#[from] OutputError),
    #[error("the plugin asked to retry the batch: {0}")]
    Retry(String),
    #[error("the plugin stopped the stage: {0}")]
    Stop(String),
}

/// A limit on the memory of several plugins together, which they have reached.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SharedMemory {
    #[error("the plugins of this node have used up the {bytes_max} bytes of plugin.memory.bytes.max")]
    Node { bytes_max: u64 },
    #[error("{}", prefix_limit_reached(.prefix, &memory_limit(.bytes_max), "--memory SIZE"))]
    Prefix { prefix: String, bytes_max: u64 },
}

fn memory_limit(bytes_max: &impl std::fmt::Display) -> String {
    format!("{bytes_max} bytes of memory")
}

impl PluginError {
    /// True if the instance is gone.
    pub fn is_crash(&self) -> bool {
        !matches!(self, Self::Retry(_) | Self::Stop(_) | Self::Service { .. })
    }

    /// True if the instance is gone and the plugin or a record is to blame.
    pub(crate) fn is_plugin_crash(&self) -> bool {
        self.is_crash()
            && !matches!(self, Self::NodeMemory { .. } | Self::State { .. } | Self::Registry { .. })
    }

    /// Returns the short name under which errors of this kind are counted.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Trap { .. } => "trap",
            Self::Timeout { .. } | Self::StartTimeout { .. } => "timeout",
            Self::MemoryLimit { .. } => "memory_limit",
            Self::NodeMemory { .. } => "node_memory",
            Self::State { .. } => "state",
            Self::Registry { .. } => "registry",
            Self::Service { .. } => "service",
            Self::InvalidOutput(_) => "invalid_output",
            Self::Retry(_) => "retry",
            Self::Stop(_) => "stop",
        }
    }
}

/// The reason why an instance could not start.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StartError {
    /// `init` returned an error. The author of the configuration must fix it.
    #[error("the plugin refuses its configuration: {reason}")]
    ConfigRefused { reason: String },
    #[error("the plugin failed to start: {0}")]
    Failed(#[source] PluginError),
    /// The plugin is a transform where a source or a sink is needed, or the other way round.
    #[error("the plugin's kind does not fit its place in the pipeline")]
    Role,
    /// Another version of the plugin has written values that this one can't read.
    #[error("{reason}")]
    State { reason: String },
    #[error("no room for another instance: {message}")]
    NoRoom { message: String },
}

impl StartError {
    /// True if the node had no room for the instance. The plugin is not to blame.
    pub(crate) fn is_no_room(error: &wasmtime::Error) -> bool {
        error.is::<PoolConcurrencyLimitError>() || lacks_addresses(error)
    }

    /// Converts an error for which [`Self::is_no_room`] is true.
    pub(crate) fn no_room(error: &wasmtime::Error) -> Self {
        let message = match lacks_addresses(error) {
            true => "it needs some GiB of address space: raise the node's limit (ulimit -v)".to_owned(),
            false => error.to_string(),
        };
        Self::NoRoom { message }
    }

    /// Converts the error of an instance that failed while it was starting.
    pub(crate) fn failed(error: PluginError) -> Self {
        match error {
            PluginError::NodeMemory { .. } => Self::NoRoom { message: error.to_string() },
            PluginError::Timeout { budget } => Self::Failed(PluginError::StartTimeout { budget }),
            error => Self::Failed(error),
        }
    }
}

/// True if the system refused memory. An instance reserves addresses for all memory that it may ever use.
fn lacks_addresses(error: &wasmtime::Error) -> bool {
    error.downcast_ref::<Errno>() == Some(&Errno::NOMEM)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: under `ulimit -v`, the error told the user to correct the plugin's configuration.
    #[test]
    fn a_plugin_is_not_to_blame_for_a_lack_of_addresses() {
        let error = wasmtime::Error::from(Errno::NOMEM);
        assert!(StartError::is_no_room(&error));
        assert!(StartError::no_room(&error).to_string().contains("ulimit -v"));
        assert!(!StartError::is_no_room(&wasmtime::Error::from(Errno::INVAL)));
    }
}
