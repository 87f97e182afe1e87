//! The interfaces of `sdk/wit/0.5/connector`: identity, progress keys, status, and the plugin's diagnostics.

use std::time::Duration;

use millstream_api::stage::{PluginFigure, PluginReport};
use sha2::{Digest as _, Sha256};
use tokio_util::sync::CancellationToken;
use wasmtime::Result;
use wasmtime::component::{HasSelf, Linker};

use super::imports::partition;
use super::{RunnerInstance, RunnerState, state_mut};
use crate::environment::Environment;
use crate::grants::RunnerKind;
use crate::outputs::cut;
use crate::plugin::{StoreData, classify, timed, within};
use crate::printable::printable;
use crate::runner::finding::{Finding, FindingLevel};
use crate::runner::session::SessionError;

mod bindings {
    wasmtime::component::bindgen!({
        path: "../sdk/wit/0.5/connector",
        world: "connector",
        imports: { default: async },
        exports: { default: async },
    });
}

use bindings::Connector;
use bindings::exports::millstream::connector::diagnostics;
use bindings::millstream::connector::{identity, progress, role, shutdown, status};

/// Limits of a status.
const TEXT_BYTES_MAX: usize = 200;
const NAME_BYTES_MAX: usize = 40;
const FIGURES_MAX: usize = 8;
/// The findings of a check that are kept. Errors come first, if there are more.
const FINDINGS_MAX: usize = 100;
/// Time after which a check is told to stop, and time after which it is terminated.
const CHECK_TIME_MAX: Duration = Duration::from_secs(15);
pub(super) const CHECK_END: Duration = Duration::from_secs(20);

pub(super) fn link(linker: &mut Linker<StoreData>) -> Result<()> {
    Connector::add_to_linker::<_, HasSelf<RunnerState>>(linker, state_mut)
}

impl identity::Host for RunnerState {
    async fn get(&mut self) -> identity::Names {
        self.begin_short_call().await;
        let spec = &self.session.shared.spec;
        let stored = spec.stored_name();
        let environment = &self.host.capabilities.environment;
        identity::Names {
            // A restored cluster takes over the slots and sessions that have this id in their names.
            cluster: environment.original_cluster_id().unwrap_or_else(|| environment.cluster_id.to_string()),
            pipeline: stored.pipeline,
            name: stored.stage,
            group: (self.session.kind() == RunnerKind::Sink).then(|| spec.group.clone()),
        }
    }
}

impl role::Host for RunnerState {
    async fn is_sink(&mut self) -> bool {
        self.begin_short_call().await;
        self.session.kind() == RunnerKind::Sink
    }
}

impl progress::Host for RunnerState {
    async fn key(&mut self, topic: String, number: u32) -> std::result::Result<String, progress::Error> {
        self.begin_call().await;
        let key = match partition(&topic, number) {
            Ok(partition) => self.session.progress_key(partition).await,
            Err(error) => Err(error),
        };
        key.map(|stored| key_in_cluster(stored, &self.host.capabilities.environment)).map_err(|error| {
            match error {
                SessionError::Stopping => progress::Error::Stopping,
                SessionError::NotOwned(text) => progress::Error::NotOwned(text),
                SessionError::Invalid(text) | SessionError::NotGranted(text) => {
                    progress::Error::Invalid(text)
                }
                SessionError::Unavailable(text) => progress::Error::Unavailable(text),
            }
        })
    }
}

/// In a restored cluster, replaces the second half of a progress key by `F` and a hash of the cluster's id. It has the
/// stored keys of the old one, but gives the offsets after the backup to other records, which a sink must not skip. No
/// other key has a capital letter, so the sink knows that it must look for the old cluster's progress.
fn key_in_cluster(stored: String, environment: &Environment) -> String {
    match environment.original_cluster_id() {
        Some(_) => {
            format!("{stored:.8}F{:.7}", hex::encode(Sha256::digest(environment.cluster_id.as_bytes())))
        }
        None => stored,
    }
}

impl status::Host for RunnerState {
    async fn set(&mut self, text: String, figures: Vec<status::Figure>) {
        self.begin_short_call().await;
        let shown = |text: &str, bytes_max| printable(&cut(&self.host.mask(text)), bytes_max);
        let converted = |status::Figure { name, value, unit }| PluginFigure {
            name: shown(&name, NAME_BYTES_MAX),
            value,
            unit: match unit {
                status::Unit::Count => "count".to_owned(),
                status::Unit::Bytes => "bytes".to_owned(),
                status::Unit::Seconds => "seconds".to_owned(),
            },
        };
        let finite = figures.into_iter().filter(|figure| figure.value.is_finite());
        let figures = finite.take(FIGURES_MAX).map(converted).collect();
        self.session.set_report(Some(PluginReport { text: shown(&text, TEXT_BYTES_MAX), figures }));
    }
}

impl shutdown::Host for RunnerState {
    async fn finish_on_stop(&mut self, milliseconds: u32) {
        self.begin_short_call().await;
        let shutdown = &self.session.shutdown;
        shutdown.extend(Duration::from_millis(milliseconds.into()));
        self.http.requests.stop = shutdown.cut_off.clone();
    }
}

impl RunnerInstance {
    /// Lets the plugin try its connection. Returns `None` if it has no check.
    pub(crate) async fn check_connection(&mut self) -> Option<Vec<Finding>> {
        let exports = match Connector::new(&mut self.store, &self.instance) {
            Ok(exports) => exports,
            Err(error) => return Some(vec![Finding::error(format!("the check can't be called: {error}"))]),
        };
        let stops = self.begin_check();
        let call = exports.millstream_connector_diagnostics().call_check(&mut self.store);
        let called = within_check_time(stops, within(CHECK_END, &mut self.place, call)).await;
        match self.end_check(called) {
            Ok(findings) => findings.map(|findings| self.shown(findings)),
            Err(reason) => Some(vec![Finding::error(format!("the check failed: {reason}"))]),
        }
    }

    /// Lets the plugin connect. Returns the tokens that tell it to stop.
    pub(super) fn begin_check(&mut self) -> [CancellationToken; 2] {
        let state = state_mut(self.store.data_mut());
        state.http.requests.has_begun = true;
        [state.session.stop.clone(), state.session.shutdown.cut_off.clone()]
    }

    /// Returns the answer of a check, or the reason why it has none.
    pub(super) fn end_check<T>(&mut self, called: Option<Result<T>>) -> Result<T, String> {
        let called = called.ok_or_else(|| format!("it did not end within {CHECK_TIME_MAX:?}"))?;
        called.map_err(|error| classify(&error, &mut self.store, self.limits.call_timeout()).to_string())
    }

    fn shown(&self, mut findings: Vec<diagnostics::Finding>) -> Vec<Finding> {
        if findings.len() > FINDINGS_MAX {
            findings.sort_by_key(|finding| finding.level != diagnostics::Level::Error);
        }
        let converted = |diagnostics::Finding { level, text }| Finding {
            level: match level {
                diagnostics::Level::Ok => FindingLevel::Ok,
                diagnostics::Level::Warning => FindingLevel::Warning,
                diagnostics::Level::Error => FindingLevel::Error,
            },
            text: cut(&self.store.data().host().mask(&text)),
        };
        findings.into_iter().take(FINDINGS_MAX).map(converted).collect()
    }

    /// Returns the plugin's warning for people who pause or remove it.
    pub(crate) async fn stop_warning(&mut self) -> Option<String> {
        let exports = Connector::new(&mut self.store, &self.instance).ok()?;
        let call = exports.millstream_connector_diagnostics().call_stop_warning(&mut self.store);
        let warning = timed(self.limits.call_timeout(), &mut self.place, call).await.ok()?;
        Some(cut(&self.store.data().host().mask(&warning?)))
    }
}

/// Waits for a check, and tells it to stop when its time is up.
pub(super) async fn within_check_time<T>(stops: [CancellationToken; 2], check: impl Future<Output = T>) -> T {
    let told_to_stop = async {
        tokio::time::sleep(CHECK_TIME_MAX).await;
        stops.iter().for_each(CancellationToken::cancel);
        std::future::pending().await
    };
    tokio::select! {
        checked = check => checked,
        never = told_to_stop => never,
    }
}
