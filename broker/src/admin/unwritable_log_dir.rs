//! Log dirs that refuse records, for the cluster's status, the readiness and the metrics.

pub use millstream_api::cluster::UnwritableLogDir;

use crate::broker::Broker;
use crate::log::dir::LogDir;
use crate::log::error::with_causes;

fn unwritable(dir: &LogDir) -> Option<UnwritableLogDir> {
    let error = dir.failure().map(|error| with_causes(&*error));
    (error.is_some() || dir.is_full()).then(|| UnwritableLogDir {
        path: dir.absolute_path().display().to_string(),
        free_bytes: dir.space().map_or(0, |space| space.free_bytes),
        error,
    })
}

impl Broker {
    pub(crate) fn unwritable_log_dirs(&self) -> Vec<UnwritableLogDir> {
        self.topics.log_dirs.iter().filter_map(unwritable).collect()
    }
}
