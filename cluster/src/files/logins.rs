//! Registry logins that the managers store for stacks (`orc registry add`).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::trust::repository;
use crate::{FileKind, NodeId, Role, ServiceSpec, StackName, State};

/// The secret content of a [`FileKind::Login`]. Docker's `config.json` has the same fields.
#[derive(Clone, Serialize, Deserialize)]
pub struct RegistryLogin {
    pub username: String,
    pub password: String,
}

impl std::fmt::Debug for RegistryLogin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.username)
    }
}

/// What a login is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoginScope<'a> {
    /// As in the full names of its images.
    pub registry: &'a str,
    /// A pattern for the names of the stacks that may use it.
    pub stacks: &'a str,
}

impl<'a> LoginScope<'a> {
    /// Returns the scope in a key of [`State::files`], if that belongs to a login.
    #[must_use]
    pub fn of_key(key: &'a str) -> Option<Self> {
        let (registry, stacks) = FileKind::Login.name_in(key)?.split_once('/')?;
        Some(Self { registry, stacks })
    }

    #[must_use]
    pub fn key(self) -> String {
        FileKind::Login.key(&format!("{}/{}", self.registry, self.stacks))
    }
}

impl State {
    /// Returns the digests of a stack's logins, by registry. If several patterns match, the most specific one counts.
    #[must_use]
    pub fn logins_of(&self, stack: &StackName) -> BTreeMap<String, String> {
        let name = stack.original();
        let mut matching = Vec::from_iter(
            self.stored_logins()
                .filter(|(scope, _)| units::matches_wildcard(scope.stacks, &name.0)),
        );
        matching.sort_by_key(|(scope, _)| {
            (
                scope.stacks.replace('*', "").len(),
                !scope.stacks.contains('*'),
            )
        });
        let entry = |(scope, digest): (LoginScope<'_>, &String)| {
            (scope.registry.to_owned(), digest.clone())
        };
        matching.into_iter().map(entry).collect()
    }

    /// Returns the logins that a node may use for a stack, or else for the stacks that run an image. `None` is the
    /// manager's own node.
    ///
    /// A worker copies its images from a manager, and needs a login only for a variant that no manager pulls.
    #[must_use]
    pub fn logins_for(
        &self,
        node: Option<NodeId>,
        stack: Option<&StackName>,
        image: &str,
    ) -> BTreeMap<String, String> {
        let wanted = repository(image);
        let names_image = |spec: &ServiceSpec| spec.images().any(|name| repository(name) == wanted);
        let is_meant = |name: &StackName| stack.is_none_or(|stack| stack == name);
        let worker = node.filter(|id| {
            let found = self.nodes.get(id);
            found.is_none_or(|node| node.member.role == Role::Worker)
        });
        let mut stacks = match (worker, stack) {
            (None, Some(stack)) => return self.logins_of(stack),
            (Some(worker), _) if self.has_manager_like(worker) => Vec::new(),
            (Some(worker), _) => {
                let tasks = self.tasks_on(worker).filter(|task| names_image(&task.spec));
                tasks.map(|task| task.service.stack.clone()).collect()
            }
            (None, None) => {
                let services = self
                    .services()
                    .filter(|(_, service)| names_image(&service.spec));
                services.map(|(key, _)| key.stack).collect()
            }
        };
        stacks.retain(is_meant);
        let logins = stacks.iter().flat_map(|stack| self.logins_of(stack));
        logins
            .filter(|(registry, _)| is_in(&wanted, registry))
            .collect()
    }

    /// Returns the digests of all logins for the registry of an image, with that registry.
    #[must_use]
    pub fn logins_for_registry_of(&self, image: &str) -> Vec<(String, String)> {
        let wanted = repository(image);
        let logins = self.stored_logins();
        logins
            .filter(|(scope, _)| is_in(&wanted, scope.registry))
            .map(|(scope, digest)| (scope.registry.to_owned(), digest.clone()))
            .collect()
    }

    /// Returns whether the managers pull a stack's images without the logins of a user.
    #[must_use]
    pub fn needs_stored_logins(&self, stack: &StackName) -> bool {
        let mut sources = self.sources.values();
        let mut services = self.services_of_revision(stack);
        sources.any(|source| source.stacks.contains_key(stack))
            || !self.logins_of(stack).is_empty()
            || services.any(|(_, service)| service.spec.update_rule().is_some())
    }

    fn stored_logins(&self) -> impl Iterator<Item = (LoginScope<'_>, &String)> {
        let files = self.files.iter();
        files.filter_map(|(key, file)| Some((LoginScope::of_key(key)?, &file.digest)))
    }

    fn has_manager_like(&self, worker: NodeId) -> bool {
        let Some(worker) = self.nodes.get(&worker) else {
            return true;
        };
        self.nodes.values().any(|node| {
            node.member.role == Role::Manager
                && node.description.architecture == worker.description.architecture
        })
    }
}

fn is_in(full_repository: &str, registry: &str) -> bool {
    let registry = repository(&format!("{registry}/any"));
    full_repository.split('/').next() == registry.split('/').next()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StoredFile;

    #[test]
    fn the_most_specific_pattern_chooses_the_login_for_each_registry() {
        let mut state = State::new();
        for (registry, stacks) in [
            ("a.example", "*"),
            ("a.example", "shop"),
            ("a.example", "shop*"),
            ("b.example:5000", "blog"),
        ] {
            let file = StoredFile {
                digest: format!("{registry} {stacks}"),
                size: 0,
                created_at: Default::default(),
            };
            state
                .files
                .insert(LoginScope { registry, stacks }.key(), file);
        }
        for (stack, expected) in [
            ("shop", "a.example shop"),
            ("shop-staging", "a.example shop*"),
            ("blog", "a.example *, b.example:5000 blog"),
            ("blog-preview-x", "a.example *"),
        ] {
            let found = state.logins_of(&StackName(stack.to_owned()));
            assert_eq!(Vec::from_iter(found.into_values()).join(", "), expected);
        }
        assert_eq!(state.logins_for_registry_of("b.example:5000/x:1").len(), 1);
        assert_eq!(state.logins_for_registry_of("b.example/x:1").len(), 0);
    }
}
