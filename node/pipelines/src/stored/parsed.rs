//! Remembers the pipelines that stored texts were parsed to. Most changes look at all applied pipelines several times, and to
//! parse one takes a hundred times as long as to copy it.
//!
//! The result depends only on the file's name, text and plan, so all nodes of a process can share it.

use std::collections::BTreeMap;

use millstream_runtime::pipeline::{PipelineSpec, Plan, Problem};
use parking_lot::Mutex;

/// Texts that may be remembered beyond two for each applied pipeline.
const SPARE_TEXTS: usize = 8;

/// Pipelines by the text and the name of their files.
static PARSED: Mutex<BTreeMap<(String, String), PipelineSpec>> = Mutex::new(BTreeMap::new());

/// Returns the result of `parse`, which is called only for a new file.
pub(super) fn remembered(
    file: &str,
    text: &str,
    plan: Option<&Plan>,
    parse: impl FnOnce() -> Result<PipelineSpec, Vec<Problem>>,
) -> Result<PipelineSpec, Vec<Problem>> {
    let key = (text.to_owned(), file.to_owned());
    if let Some(spec) = PARSED.lock().get(&key).filter(|spec| spec.plan.as_deref() == plan) {
        return Ok(spec.clone());
    }
    let spec = parse()?;
    PARSED.lock().insert(key, spec.clone());
    Ok(spec)
}

/// Forgets all texts if most of them can't belong to one of the `applied` pipelines.
pub(super) fn forget_outdated(applied: usize) {
    let mut parsed = PARSED.lock();
    if parsed.len() > 2 * applied + SPARE_TEXTS {
        parsed.clear();
    }
}
