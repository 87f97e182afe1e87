//! Plans a pipeline file without a node.

use std::io;

use millstream_pipelines::columns;
use millstream_pipelines::no_topics::NoTopics;
use millstream_runtime::clock::SystemClock;
use millstream_runtime::loader::PluginEngine;
use millstream_runtime::pipeline::{
    BUILTIN, DirPlugins, PipelineSpec, Planned, PluginSource, StageDefinition, World, make_plan,
};
use millstream_runtime::schemas::MemorySchemas;
use tokio_util::sync::CancellationToken;

use crate::cli::plugin::compile;
use crate::input::oci::Puller;
use crate::input::pipeline_file::PipelineFile;

/// `spec` is that of the file, unsplit. A plugin that can't be loaded counts as one without a description.
pub(in crate::cli) fn plan(
    file: &PipelineFile,
    spec: &PipelineSpec,
    engine: &PluginEngine,
    registry: MemorySchemas,
) -> Planned {
    let formats = |_: &str, _: &str| Default::default();
    let world = World { topics: &NoTopics, others: &[], environment: &Default::default(), formats: &formats };
    let plugins = LocalPlugins::of(file);
    let mut spec = spec.clone();
    spec.found = columns::without_node(&spec, engine, &plugins, registry);
    make_plan(
        &spec,
        engine,
        &plugins,
        &world,
        &Default::default(),
        &SystemClock::shared(),
        &CancellationToken::new(),
    )
}

/// Returns the planned pipeline. Only the plugins of the `wanted` parts are compiled and asked.
pub(in crate::cli) fn described(file: &PipelineFile, wanted: fn(&StageDefinition) -> bool) -> PipelineSpec {
    let mut written = file.spec.unsplit();
    let uses = written.stages.iter().filter(|part| wanted(part)).flat_map(|part| &part.plugins);
    written.plugins.retain(|plugin| {
        uses.clone().any(|used| used.name == plugin.name) && LocalPlugins::of(file).is_described(&plugin.file)
    });
    let planned = plan(file, &written, &compile::engine(), MemorySchemas::default());
    file.spec.with_plan(&planned.plan).unwrap_or_else(|_| file.spec.clone())
}

/// The built-in plugins, the files beside the pipeline, and the plugins that were pulled.
pub(in crate::cli) struct LocalPlugins(DirPlugins, Puller);

impl LocalPlugins {
    pub(in crate::cli) fn of(file: &PipelineFile) -> Self {
        Self(DirPlugins { dir: file.dir.clone() }, file.puller.clone())
    }

    /// Tells without compiling it whether a plugin may describe itself.
    pub(in crate::cli) fn is_described(&self, file: &str) -> bool {
        self.read(file)
            .is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains("millstream:plan/description"))
    }
}

impl PluginSource for LocalPlugins {
    fn read(&self, file: &str) -> io::Result<Vec<u8>> {
        match file.strip_prefix(BUILTIN).and_then(millstream_builtin::find) {
            Some(builtin) => Ok(builtin.component()),
            None => self.1.pulled(file).map_or_else(|| self.0.read(file), |artifact| Ok(artifact.wasm)),
        }
    }

    fn builtins(&self) -> Vec<&str> {
        millstream_builtin::names()
    }
}
