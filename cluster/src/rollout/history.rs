//! The history of a stack: numbered revisions of its spec. The newest revision is always the one that runs.
//!
//! Revisions are kept small: those in which a service did not change share its spec.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::stack::diff;
use crate::{
    ApplyStack, Guard, NetworkSpec, ServiceSpec, StackName, StackSpec, Timestamp, VolumeSpec,
    limits,
};

/// The revisions of a stack. They remain for a while after the stack was removed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct History {
    /// The revisions, the oldest first. Only [`History::add`] adds one.
    pub revisions: Vec<Revision>,
    /// The specs of all services in the revisions.
    pub specs: BTreeMap<u64, Arc<ServiceSpec>>,
    /// When the stack was removed; `None` while it exists.
    pub removed_at: Option<Timestamp>,
    /// See `Stack::config_files`.
    #[serde(default)]
    pub config_files: Vec<String>,
    /// The supervision of the newest revision, see [`History::guard`].
    #[serde(default)]
    pub(crate) guard: Option<Guard>,
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub(crate) assessment: crate::rollout::watch::Assessment,
    /// The places that its services have left, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) left_places: Vec<crate::LeftPlace>,
    /// The data that its services were started without, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) left_data: Vec<crate::LeftData>,
    /// The images between which its data may have moved.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) images: crate::KnownImages,
    /// What is known about the tags of its images.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub updates: crate::updates::UpdateRecord,
}

/// A revision of a stack.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Revision {
    /// The number, from 1. It is shown as `r1`.
    pub number: u64,
    /// When it was applied.
    pub at: Timestamp,
    /// The author, the origin and the reason.
    pub note: RevisionNote,
    /// The difference to the previous revision, in a few words.
    pub change: String,
    /// The result of its rollout.
    pub rollout: Rollout,
    /// The services.
    pub services: BTreeMap<String, RevisionService>,
    /// The networks that the services use, by their key in the file.
    pub networks: BTreeMap<String, NetworkSpec>,
    /// The named volumes that the services use, by their key in the file.
    pub volumes: BTreeMap<String, VolumeSpec>,
}

/// A service in a revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevisionService {
    /// The key of its spec in [`History::specs`].
    pub spec: u64,
    /// The id of the image that its containers were created from, once that is known.
    pub image: Option<crate::PinnedImage>,
}

/// The circumstances of a revision, which its author provides.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevisionNote {
    /// The user, or `orc` for automatic changes.
    pub author: String,
    /// Where the spec came from.
    pub origin: RevisionOrigin,
    /// The reason, if the author gave one (`orc up -m`).
    #[serde(default)]
    pub message: String,
    /// Why the previous revision failed, if this one replaces it for that reason.
    #[serde(default)]
    pub failure: Option<String>,
}

/// The origin of a revision's spec.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RevisionOrigin {
    /// `orc up`.
    #[default]
    Up,
    /// An earlier revision.
    Rollback,
    /// A commit of a source.
    Source {
        /// The source's name.
        source: String,
        /// The commit's id.
        commit: String,
    },
}

/// The result of applying a revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Rollout {
    /// Some services are not ready yet. The text says why, if that is known. Only views contain it.
    Running(String),
    /// All services were ready or had completed.
    Succeeded,
    /// Another revision replaced it while some services were still starting.
    Replaced,
    /// Some services have failed for this reason, and no earlier revision was restored.
    Failed(String),
    /// It failed for this reason, and an earlier revision was restored.
    RolledBack(String),
}

/// The content of a revision.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Content {
    /// The specs of the services. `ServiceSpec::image_id` is set if they must run exactly this image.
    pub services: BTreeMap<String, Arc<ServiceSpec>>,
    /// See [`Revision::networks`].
    pub networks: BTreeMap<String, NetworkSpec>,
    /// See [`Revision::volumes`].
    pub volumes: BTreeMap<String, VolumeSpec>,
}

impl RevisionNote {
    /// Returns the note of an automatic rollback.
    #[must_use]
    pub fn automatic_rollback(failure: String) -> Self {
        Self {
            author: "orc".to_owned(),
            origin: RevisionOrigin::Rollback,
            message: String::new(),
            failure: Some(failure),
        }
    }
}

impl History {
    /// Returns the newest revision.
    #[must_use]
    pub fn newest(&self) -> Option<&Revision> {
        self.revisions.last()
    }

    /// Returns the revision with this number.
    #[must_use]
    pub fn revision(&self, number: u64) -> Option<&Revision> {
        self.revisions
            .iter()
            .find(|revision| revision.number == number)
    }

    /// Returns whether the newest revision has this number.
    pub(crate) fn has_newest(&self, number: u64) -> bool {
        self.newest().is_some_and(|newest| newest.number == number)
    }

    /// Returns whether the newest revision is still being applied.
    #[must_use]
    pub fn is_rolling_out(&self) -> bool {
        let newest = self.newest().filter(|_| self.removed_at.is_none());
        newest.is_some_and(|newest| matches!(newest.rollout, Rollout::Running(_)))
    }

    /// Returns the supervision of the newest revision while it is being applied.
    #[must_use]
    pub fn guard(&self) -> Option<&Guard> {
        self.guard.as_ref().filter(|_| self.is_rolling_out())
    }

    /// Returns the services of a revision with their specs and images.
    pub fn services<'a>(
        &'a self,
        revision: &'a Revision,
    ) -> impl Iterator<
        Item = (
            &'a String,
            &'a Arc<ServiceSpec>,
            Option<&'a crate::PinnedImage>,
        ),
    > {
        let services = revision.services.iter();
        services.filter_map(|(name, service)| {
            let spec = self.specs.get(&service.spec)?;
            Some((name, spec, service.image.as_ref()))
        })
    }

    /// Returns the spec of a service in a revision.
    pub(crate) fn spec_in(&self, revision: &Revision, service: &str) -> Option<&Arc<ServiceSpec>> {
        self.specs.get(&revision.services.get(service)?.spec)
    }

    /// Returns the request that restores a revision with its exact images. The stack then runs nothing else.
    #[must_use]
    pub fn restore(
        &self,
        stack: &StackName,
        revision: &Revision,
        note: RevisionNote,
    ) -> ApplyStack {
        let mut services = BTreeMap::new();
        // The hash of a service does not depend on its image's id, so other containers must be requested.
        let (mut moved, mut remounted) = (BTreeSet::new(), BTreeSet::new());
        let running = self.newest().filter(|_| self.removed_at.is_none());
        let is_manual = note.origin == RevisionOrigin::Rollback && note.failure.is_none();
        for (name, spec, image) in self.services(revision) {
            let mut spec = match is_manual {
                true => self.with_present_secrets(revision, name, spec),
                false => ServiceSpec::clone(spec),
            };
            if let Some(now) = running.and_then(|running| running.services.get(name))
                && let Some(now_spec) = self.specs.get(&now.spec)
                && now_spec.hash_of_file() == spec.hash_of_file()
            {
                if now_spec.other_images != spec.other_images {
                    remounted.insert(name.clone());
                }
                if now
                    .image
                    .as_ref()
                    .zip(image)
                    .is_some_and(|(now, then)| now != then)
                {
                    moved.insert(name.clone());
                }
            }
            spec.image_id = image.cloned();
            services.insert(name.clone(), Arc::new(spec));
        }
        let spec = StackSpec {
            name: stack.clone(),
            services,
            networks: revision.networks.clone(),
            volumes: revision.volumes.clone(),
        };
        ApplyStack {
            force_recreate: &moved | &remounted,
            // This spares the containers that have the right main image.
            newer_images: &moved - &remounted,
            remove_orphans: true,
            config_files: self.config_files.clone(),
            note,
            ..ApplyStack::new(spec)
        }
    }

    /// Returns whether the newest revision has this content. Requested images count if they are known.
    pub(crate) fn is_newest(&self, content: &Content) -> bool {
        let Some(newest) = self.newest() else {
            return false;
        };
        let is_same = |(name, new): (&String, &Arc<ServiceSpec>)| {
            let old = newest.services.get(name);
            old.is_some_and(|old| {
                let other_image =
                    old.image.is_some() && new.image_id.is_some() && old.image != new.image_id;
                let spec = self.specs.get(&old.spec);
                !other_image && spec.is_some_and(|spec| is_same_spec(spec, new))
            })
        };
        newest.services.len() == content.services.len()
            && content.services.iter().all(is_same)
            && (&newest.networks, &newest.volumes) == (&content.networks, &content.volumes)
    }

    /// Adds a revision. `new_images` are the services whose image changed although their spec did not.
    pub(crate) fn add(
        &mut self,
        content: Content,
        new_images: &BTreeSet<String>,
        note: RevisionNote,
        at: Timestamp,
    ) {
        let mut services = BTreeMap::new();
        for (name, spec) in content.services {
            let (image, spec) = (spec.image_id.clone(), without_image_id(spec));
            services.insert(
                name.clone(),
                RevisionService {
                    spec: self.store_spec(&name, spec),
                    image,
                },
            );
        }
        let mut revision = Revision {
            number: self.newest().map_or(1, |newest| newest.number + 1),
            at,
            note,
            change: String::new(),
            rollout: Rollout::Running(String::new()),
            services,
            networks: content.networks,
            volumes: content.volumes,
        };
        revision.change = self.describe(&revision, new_images);
        self.revisions.push(revision);
        self.guard = None;
        self.prune();
    }

    /// Returns the key of a service's spec, and stores the spec if no revision has it yet.
    fn store_spec(&mut self, service: &str, spec: Arc<ServiceSpec>) -> u64 {
        let known = self.revisions.iter().rev().filter_map(|revision| {
            let key = revision.services.get(service)?.spec;
            self.specs
                .get(&key)
                .filter(|known| is_same_spec(known, &spec))
                .map(|_| key)
        });
        if let Some(key) = { known }.next() {
            return key;
        }
        let key = self.specs.last_key_value().map_or(0, |(last, _)| last + 1);
        self.specs.insert(key, spec);
        key
    }

    /// Describes the difference between a new revision and the newest one.
    fn describe(&self, revision: &Revision, new_images: &BTreeSet<String>) -> String {
        let Some(newest) = self.newest() else {
            return "created".to_owned();
        };
        if revision.note.origin == RevisionOrigin::Rollback
            && let Some(same) = self.original_of(revision, self.revisions.iter().rev())
        {
            return format!("same as r{}", same.number);
        }
        let specs = |revision: &Revision| -> BTreeMap<String, Arc<ServiceSpec>> {
            self.services(revision)
                .map(|(name, spec, _)| (name.clone(), spec.clone()))
                .collect()
        };
        diff::summary(&specs(newest), &specs(revision), new_images)
    }

    /// Removes the oldest revisions above the limit, except the last successful one, and the specs that no revision
    /// uses.
    fn prune(&mut self) {
        let is_successful = |revision: &Revision| revision.rollout == Rollout::Succeeded;
        let last_success = self
            .revisions
            .iter()
            .rev()
            .find(|revision| is_successful(revision));
        let kept = last_success.map(|revision| revision.number);
        while self.revisions.len() > limits::REVISIONS {
            let oldest = usize::from(self.revisions.first().map(|first| first.number) == kept);
            self.revisions.remove(oldest);
        }
        let is_kept = |number: &u64| self.revisions.iter().any(|old| old.number == *number);
        self.assessment.unproven.retain(is_kept);
        let services = self
            .revisions
            .iter()
            .flat_map(|revision| revision.services.values());
        let used: BTreeSet<u64> = services.map(|service| service.spec).collect();
        self.specs.retain(|key, _| used.contains(key));
    }
}

/// Returns whether two specs mean the same. Flags of `orc up` can change the pull policy.
pub(super) fn is_same_spec(a: &Arc<ServiceSpec>, b: &Arc<ServiceSpec>) -> bool {
    let plain = |spec: &ServiceSpec| {
        let mut spec = spec.clone();
        (spec.image_id, spec.compose.pull_policy, spec.external) = (None, None, None);
        spec
    };
    Arc::ptr_eq(a, b) || a.hash == b.hash && (a == b || plain(a) == plain(b))
}

fn without_image_id(spec: Arc<ServiceSpec>) -> Arc<ServiceSpec> {
    if spec.image_id.is_none() {
        return spec;
    }
    Arc::new(ServiceSpec {
        image_id: None,
        ..(*spec).clone()
    })
}
