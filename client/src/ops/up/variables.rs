//! Keeps a stack from losing its variables when it passes between `orc up` and a source, which take them from different places.

use cluster::diff::differences;
use cluster::{History, RevisionOrigin, ServiceSpec};
use compose_spec::{Mount, MountKind, Unset};

use super::Up;
use crate::failure::{Failure, Outcome};
use crate::project::stack_request::StackRequest;

impl Up {
    /// Refuses a request that would change a service only because it lacks a variable. For `orc up`, this concerns only
    /// stacks that come from a source.
    pub async fn check_variables(&mut self, request: &StackRequest) -> Outcome {
        let put = &request.put;
        let is_up = put.note.origin == RevisionOrigin::Up;
        if is_up
            && self
                .before
                .as_ref()
                .is_some_and(|view| are_on_disk(&view.config_files))
        {
            return Ok(());
        }
        let history = self.client.history(&put.spec.name.0).await?;
        let history = history.filter(|history| !(is_up && are_on_disk(&history.config_files)));
        let Some((service, variable)) = history.and_then(|history| find_lost(&history, request))
        else {
            return Ok(());
        };
        let hint = match is_up {
            true => "set it in `.env` or in the file; an empty value is accepted",
            false => {
                "set it with `orc git set SOURCE --env-file FILE` or in the file; an empty value is accepted"
            }
        };
        let message = format!(
            "environment variable `{variable}` is not set, so service `{service}` would lose its current value"
        );
        Err(Failure::new(message).hint(hint))
    }
}

/// Returns whether these are the files of `orc up`. Those of a source are named `SOURCE:PATH`.
fn are_on_disk(files: &[String]) -> bool {
    files.iter().all(|file| file.starts_with('/'))
}

/// Returns a service, and a variable that it would lose.
fn find_lost(history: &History, request: &StackRequest) -> Option<(String, String)> {
    let services = &request.put.spec.services;
    // A source lacks all uncommitted files. Otherwise a variable may have been removed on purpose.
    let may_lack_files = are_on_disk(&history.config_files)
        || request.unset.iter().any(|unset| unset.variable.is_empty());
    history
        .services(history.newest()?)
        .find_map(|(name, old, _)| {
            let new = services.get(name)?;
            let changes =
                |unset: &&Unset| match Vec::from_iter(unset.keys.iter().map(String::as_str))[..] {
                    // A service that the stack lacks is one that others extend.
                    ["services", service, attribute, ref inner @ ..] => {
                        (service == name || !services.contains_key(service))
                            && differs(old, new, attribute, inner.first().copied())
                    }
                    [section, ..] => differs(old, new, section, None),
                    [] => false,
                };
            let interpolated = request
                .unset
                .iter()
                .find(changes)
                .map(|unset| &unset.variable);
            let mut set = old
                .compose
                .environment
                .iter()
                .filter(|(_, value)| value.as_ref().is_some_and(|value| !value.is_empty()));
            let is_lost = |key| {
                new.compose
                    .environment
                    .get(key)
                    .map_or(may_lack_files, Option::is_none)
            };
            let variable =
                interpolated.or_else(|| set.find_map(|(key, _)| is_lost(key).then_some(key)))?;
            Some((name.clone(), variable.clone()))
        })
}

/// Returns whether an attribute differs, apart from the paths and images that a source replaces.
fn differs(old: &ServiceSpec, new: &ServiceSpec, attribute: &str, key: Option<&str>) -> bool {
    let (before, after) = (&old.compose.environment, &new.compose.environment);
    let source = |spec: &ServiceSpec, mount: &Mount| match (mount.kind, mount.source.as_ref()?) {
        (MountKind::Volume, key) => spec.volumes.get(key).map(|name| name.0.clone()),
        (_, path) => Some(path.clone()),
    };
    match (attribute, key) {
        ("environment", Some(key)) => before
            .get(key)
            .is_some_and(|value| Some(value) != after.get(key)),
        ("environment" | "env_file", _) => before != after,
        ("volumes", _) => old.compose.volumes.iter().any(|a| {
            new.compose.volumes.iter().any(|b| {
                (&a.target, a.kind) == (&b.target, b.kind)
                    && source(old, a)
                        .zip(source(new, b))
                        .is_some_and(|(a, b)| a != b)
            })
        }),
        ("build", _) => false,
        ("image", _) if old.compose.build.is_some() || new.compose.build.is_some() => false,
        _ => differences(old, new)
            .iter()
            .any(|found| found.attribute == attribute),
    }
}
