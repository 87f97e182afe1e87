//! Stops the start of a node whose security settings would not take effect.
//!
//! Earlier releases started with such settings, and an upgrade must not take a node down. So a node goes on with those
//! that it had at the upgrade, and reports them in `status`, until they are corrected. A file in the data directory
//! lists their keys. Data without that file is from an earlier release.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use millstream_broker::admin::{OwnProblems, Problem};
use millstream_broker::config::Unhonoured;
use millstream_broker::metadata::is_member_dir;

use super::secure::private_files;
use crate::terminal::failure::{Failure, chain};

const FILE: &str = "tolerated-settings";
const HEADER: &str =
    "# Security settings without effect that this node had before an upgrade. They don't stop its start.\n";

/// The security settings without effect with which a node may start.
pub(super) struct Tolerated {
    data_dir: PathBuf,
    settings: Vec<Unhonoured>,
    /// The text of the file; none if there is no file.
    stored: Option<String>,
}

impl Tolerated {
    /// Fails unless the node already ran with all these settings. Writes nothing.
    pub(super) fn check(data_dir: &Path, settings: Vec<Unhonoured>) -> Result<Self, Failure> {
        let has_run = is_member_dir(data_dir);
        let stored = if has_run { private_files::read(&data_dir.join(FILE))? } else { None };
        let is_tolerated = |setting: &Unhonoured| match &stored {
            Some(text) => text.lines().any(|key| key == setting.key),
            None => has_run,
        };
        let refused = settings.iter().filter(|setting| !is_tolerated(setting));
        let refused: Vec<String> =
            refused.map(|setting| format!("{}; {}", setting.what, setting.remedy)).collect();
        if !refused.is_empty() {
            return Err(Failure::Usage(refused.join("\nerror: ")));
        }
        Ok(Self { data_dir: data_dir.to_owned(), settings, stored: stored.map(|text| text.to_string()) })
    }

    /// Marks a new data directory before it gets data, so that it is never taken for one of an earlier release.
    pub(super) fn before_start(&mut self) {
        // If the directory can't be used, the start fails with a better message.
        if !is_member_dir(&self.data_dir)
            && DirBuilder::new().recursive(true).mode(0o700).create(&self.data_dir).is_ok()
        {
            self.store();
        }
    }

    /// Reports the settings, and stores their keys. A setting that was corrected is not tolerated again.
    pub(super) fn after_start(mut self, problems: &OwnProblems) {
        self.store();
        for Unhonoured { what, remedy, .. } in self.settings {
            tracing::error!(
                "{what}; {remedy}. This node starts only because it ran like this before an upgrade"
            );
            let remedy = format!("{remedy}; then restart the broker");
            problems.set(&format!("setting {what}"), Some(Problem { what, remedy }));
        }
    }

    /// A full disk does not stop the start.
    fn store(&mut self) {
        let keys = self.settings.iter().map(|setting| format!("{}\n", setting.key));
        let text = format!("{HEADER}{}", keys.collect::<String>());
        if self.stored.as_ref() == Some(&text) {
            return;
        }
        match private_files::write(&self.data_dir.join(FILE), &text) {
            Ok(()) => self.stored = Some(text),
            Err(error) => tracing::warn!("{}", chain(&error)),
        }
    }
}
