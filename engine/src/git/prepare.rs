//! Turns a loaded project into a request, with the files of the commit that its containers need.

use std::path::Path;

use client::Client;
use client::failure::{Failure, Outcome};
use client::stack_request::StackRequest;
use cluster::compose_spec::{Loaded, MountKind, Project};

use super::inputs::Recorder;

/// A request, and the content that the engine must have before it.
pub(super) struct Prepared {
    pub(super) request: StackRequest,
}

/// Creates the request for a project. This blocks, and changes nothing.
pub(super) fn prepare(
    files: &Recorder<'_>,
    loaded: &Loaded,
    project: &Project,
) -> Result<Prepared, String> {
    for (name, service) in &project.services {
        let mounts = service.volumes.iter();
        let mut binds = mounts.filter(|mount| mount.kind == MountKind::Bind);
        let is_inside = |source: &String| Path::new(source).starts_with(files.commit().root());
        if service.build.is_some()
            || binds.any(|mount| mount.source.as_ref().is_some_and(is_inside))
        {
            return Err(format!(
                "service `{name}`: builds and mounted files are not supported in a source yet"
            ));
        }
    }
    let request = StackRequest::new(loaded, project, files).map_err(Failure::in_one_line)?;
    Ok(Prepared { request })
}

impl Prepared {
    /// Gives the engine the content that the request refers to.
    pub(super) async fn provide(&mut self, client: &mut Client) -> Outcome {
        self.request.upload_blobs(client).await
    }
}
