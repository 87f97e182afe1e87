//! Finds the columns of the topics that a file's queries read, before the file is planned.

use std::sync::Arc;

use millstream_api::pipelines::ApplyRequest;
use millstream_runtime::pipeline::{PipelineSpec, Problem, Severity, load_writers, parse, refuse_passwords};
use millstream_runtime::stage::StageSpec;
use tokio_util::sync::CancellationToken;

use super::{Checker, Preview, Wanted};
use crate::check_queue::CheckError;
use crate::columns::Inputs;
use crate::declared_schemas::DeclaredSchemas;
use crate::stored::document::PipelineDocument;
use crate::uploads::Uploaded;

impl Checker {
    /// It may connect with the file's grants, so the caller must have checked that its client may apply the file.
    pub(crate) async fn inputs_of(
        self: &Arc<Self>,
        request: &ApplyRequest,
        preview: Option<Arc<Preview>>,
    ) -> Result<Inputs, CheckError> {
        // The check reports a file that can't be read.
        let parsed = parse(&request.file, &request.text).ok().filter(|spec| !spec.sql_inputs().is_empty());
        let Some(spec) = parsed.filter(|_| refuse_passwords(&request.file, &request.text).is_ok()) else {
            return Ok(Inputs::default());
        };
        if preview.is_none() {
            self.uploads.fetch(Wanted::File(request.clone()).needed()).await;
        }
        let state = Arc::clone(self);
        let request = request.clone();
        let lent = preview.clone();
        let load = move |stop: &CancellationToken| {
            let mut spec = spec.unsplit();
            let loaded = state.writers(&mut spec, request, lent.as_deref(), stop);
            (spec, loaded.unwrap_or_else(|problem| (Vec::new(), vec![problem])))
        };
        let (spec, (writers, mut problems)) = self.checks.run(load).await?;
        let earlier = preview.as_ref().map_or(&[][..], |preview| &preview.earlier);
        let (mut declared, of_schemas) = DeclaredSchemas::check(&*self.node.subjects, &spec, earlier).await;
        problems.extend(of_schemas);
        // The check finds the warnings again.
        problems.retain(|problem| problem.severity == Severity::Error);
        let mut inputs = Inputs { writers, problems, ..Inputs::default() };
        if inputs.problems.is_empty() {
            declared.assume(earlier).await;
            let registry = declared.over(Arc::clone(&self.node.subjects) as _);
            self.columns.of_file(&spec, &*registry, &mut inputs).await;
        }
        Ok(inputs)
    }

    fn writers(
        &self,
        spec: &mut PipelineSpec,
        mut request: ApplyRequest,
        preview: Option<&Preview>,
        stop: &CancellationToken,
    ) -> Result<(Vec<StageSpec>, Vec<Problem>), Problem> {
        self.uploads.add_builtins(spec, &mut request.plugins, preview.is_none())?;
        let document = PipelineDocument::applied(request, spec, None, 0);
        let lent = preview.map(|preview| &preview.components);
        let plugins = Uploaded { uploads: &self.uploads, document: &document, lent };
        self.node.runtime.check_capacity(spec, &plugins)?;
        Ok(load_writers(spec, &self.node.engine, &plugins, &self.node.clock, stop))
    }
}
