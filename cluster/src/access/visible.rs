//! Lists the objects of a caller's stacks, for responses that do not say which stack each belongs to.

use std::collections::{BTreeMap, BTreeSet};

use super::trust::repository;
use super::{Caller, Role};
use crate::{Permit, ServiceSpec, SourceView, StackName, State, TaskId};

/// The objects that a caller may know of. Each function that creates this fills only some of the sets.
#[derive(Clone, Debug, Default)]
pub struct Visible {
    /// The tasks of the caller's stacks.
    pub tasks: BTreeSet<TaskId>,
    /// The names of their volumes.
    pub volumes: BTreeSet<String>,
    /// The ids of their routes, and the host names in them.
    pub(super) routes: BTreeSet<String>,
    /// The keys of the secrets and configs that belong to them.
    pub(super) files: BTreeSet<String>,
    /// The backup targets that they use, or may use.
    pub(super) targets: BTreeSet<String>,
    /// Why branches have no preview, by the stack with the rule, if the caller would see only the previews.
    skipped_previews: BTreeMap<StackName, Vec<String>>,
    /// The repositories and ids of their images.
    images: BTreeSet<String>,
    /// Those of the images in the stacks that the caller deploys.
    deployed_images: BTreeSet<String>,
    /// The repositories of the images that others build.
    foreign_images: BTreeSet<String>,
}

impl Visible {
    /// Lets a preview say why other branches have none, for a caller who cannot see the stack that would say so.
    pub fn add_skipped_previews(&self, view: &mut SourceView) {
        let preview = view.preview.as_ref();
        if let Some(texts) = preview.and_then(|preview| self.skipped_previews.get(&preview.stack)) {
            for stack in view.stacks.values_mut() {
                stack.skipped_previews.clone_from(texts);
            }
        }
    }

    /// Returns whether an image with this name or id belongs to the caller's stacks.
    #[must_use]
    pub fn has_image(&self, name: &str) -> bool {
        self.images.contains(name) || self.images.contains(&repository(name))
    }

    /// Returns whether the image with this name belongs to a stack that the caller deploys.
    #[must_use]
    pub fn deploys_image(&self, name: &str) -> bool {
        self.deployed_images.contains(name) || self.deployed_images.contains(&repository(name))
    }

    /// Returns whether another stack builds the image with this name.
    #[must_use]
    pub fn is_foreign_image(&self, name: &str) -> bool {
        !self.has_image(name) && self.foreign_images.contains(&repository(name))
    }
}

impl State {
    /// Returns the tasks, volumes and routes of a caller's stacks.
    #[must_use]
    pub fn visible_objects(&self, caller: &Caller) -> Visible {
        let stacks = BTreeSet::from_iter(self.stacks.keys().filter(|stack| caller.sees(stack)));
        let tasks = self
            .tasks
            .values()
            .filter(|task| stacks.contains(&task.service.stack));
        let volumes = self
            .volumes
            .iter()
            .filter(|(_, volume)| caller.sees(self.owner_of_volume(volume)));
        let routes = self.served_routes().into_iter();
        let routes = routes.filter(|(_, served)| stacks.contains(&served.owner.stack));
        Visible {
            tasks: tasks.map(|task| task.id).collect(),
            volumes: volumes.map(|(name, _)| name.0.clone()).collect(),
            routes: routes
                .flat_map(|(id, served)| [id, served.route.host])
                .collect(),
            ..Visible::default()
        }
    }

    /// Returns those objects, and also the secrets and configs.
    #[must_use]
    pub fn visible_files(&self, caller: &Caller) -> Visible {
        let is_own = |key: &&String| {
            caller
                .limited()
                .is_some_and(|user| self.owns_file(user, key))
        };
        Visible {
            files: self.files.keys().filter(is_own).cloned().collect(),
            ..self.visible_objects(caller)
        }
    }

    /// Returns the backup targets of a caller's stacks.
    #[must_use]
    pub fn visible_targets(&self, caller: &Caller) -> Visible {
        let names = self.targets.keys();
        let usable = names.filter(|name| self.check_backup_target(caller, name).is_ok());
        Visible {
            targets: usable.cloned().collect(),
            ..Visible::default()
        }
    }

    /// Returns the reasons why previews that a caller would see do not exist.
    #[must_use]
    pub fn visible_previews(&self, caller: &Caller) -> Visible {
        let mut visible = Visible::default();
        for (name, source) in &self.sources {
            let stacks = source.preview_rules().map(|(stack, _)| stack);
            for stack in stacks.filter(|stack| !caller.sees(stack)) {
                let plan = self.plan_previews(name, source);
                let texts = plan.skipped(stack, |preview| caller.sees(preview));
                visible.skipped_previews.insert(stack.clone(), texts);
            }
        }
        visible
    }

    /// Returns the images of a caller's stacks.
    #[must_use]
    pub fn visible_images(&self, caller: &Caller) -> Visible {
        let mut visible = Visible::default();
        for stack in self
            .known_stacks()
            .into_iter()
            .filter(|stack| caller.sees(stack))
        {
            let names = self.known_specs(stack).flat_map(ServiceSpec::images);
            let names = BTreeSet::from_iter(names.map(repository));
            if caller.can(Role::Deploy, Some(stack)) {
                visible.deployed_images.extend(names.iter().cloned());
                let ids = self.known_image_ids(stack).into_iter();
                visible.deployed_images.extend(ids.map(str::to_owned));
            }
            visible.images.extend(names);
            visible
                .images
                .extend(self.known_image_ids(stack).into_iter().map(str::to_owned));
        }
        let followed = self.sources.values().flat_map(|source| &source.stacks);
        let rejections = followed
            .filter(|(stack, _)| caller.sees(stack))
            .flat_map(|(_, followed)| &followed.rejection);
        visible.images.extend(
            rejections
                .flat_map(|rejection| &rejection.build)
                .map(|build| build.image.clone()),
        );
        let foreign = self.images_built_outside(|stack: &StackName| caller.sees(stack));
        visible.foreign_images = foreign.into_iter().map(repository).collect();
        // An image has its name before the first revision uses it.
        for name in self.built_names() {
            let is_own = caller.limited().is_some_and(|user| {
                self.has_permit_anywhere(user, &Permit::for_build(name))
                    || self.is_named_after_stack(user, name, &['-', '_'])
            });
            if is_own && !visible.foreign_images.contains(&repository(name)) {
                visible.images.insert(repository(name));
                visible.deployed_images.insert(repository(name));
            } else {
                visible.foreign_images.insert(repository(name));
            }
        }
        visible
    }
}
