//! Warns that a restart does not apply a changed secret or config file. Docker Compose mounts these files, so its users
//! renew a certificate and then restart. In orc, a container keeps the copy that it was created with.

use std::collections::BTreeSet;
use std::path::Path;

use compose_spec::{Project, Service};

use super::{Target, service_of};
use crate::report::Report;

impl Target {
    pub(super) fn warn_of_changed_files(&self, output: &dyn Report) {
        let view = self.watch.view();
        let is_source = view.is_some_and(|view| self.scope.is_source_of(view));
        let Some(project) = self.scope.project().filter(|_| is_source) else {
            return;
        };
        let mut changed = BTreeSet::new();
        for (name, service) in self.views() {
            for task in service.tasks.values().map(|view| &view.task) {
                let is_copied = |digest: String| {
                    let mut files = task.spec.files.iter();
                    files.any(|file| file.digest == digest)
                };
                let paths = files_of(&task.spec.compose, project);
                let outdated = paths.filter(|path| digest(path).is_some_and(|new| !is_copied(new)));
                changed.extend(outdated.map(|path| (service_of(&self.watch, name), path)));
            }
        }
        for (service, path) in changed {
            output.warning(&format!(
                "`{service}` keeps its old copy of {path}, which has changed; run `up -d {service}` to apply it"
            ));
        }
    }
}

/// Returns the paths of a service's secrets and configs.
fn files_of<'a>(service: &'a Service, project: &'a Project) -> impl Iterator<Item = &'a str> {
    let secrets = (service.secrets.iter())
        .filter_map(|used| project.secrets.get(&used.source)?.file.as_deref());
    let configs = (service.configs.iter())
        .filter_map(|used| project.configs.get(&used.source)?.file.as_deref());
    secrets.chain(configs)
}

fn digest(path: &str) -> Option<String> {
    let content = host_ops::file::read_regular(Path::new(path), api::limits::MAX_BLOB_BYTES);
    Some(api::hex::sha256(&content.ok()?))
}
