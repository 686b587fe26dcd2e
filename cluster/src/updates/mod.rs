//! Image updates: the images of a stack whose tags can move, what their registries have, and requests to deploy that.
//!
//! `pending` decides which updates `x-update` may apply, and `rules` records checks and begins deployments. A deployment
//! is an ordinary supervised rollout, so its backup, its watch and its rollback need nothing from this module.

mod pending;
mod rules;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use compose_spec::{PullPolicy, UpdateRule};
use serde::{Deserialize, Serialize};

pub use self::pending::{Hold, PendingUpdate};
use crate::pinned::can_move;
use crate::{ApplyStack, History, PinnedImage, Revision, RolloutPolicy, ServiceSpec, Timestamp};

/// The name under which a build records that a stage begins with no image.
pub const SCRATCH: &str = "scratch";

/// What a service does with an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Usage {
    /// Its containers run it.
    Main,
    /// Its own image was built from it.
    Base,
    /// A hook runs it, or it is mounted.
    Other,
}

/// An image of a revision whose tag can move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeployedImage {
    pub service: String,
    pub usage: Usage,
    /// The tag, followed by `#ARCHITECTURE` if the service has chosen one.
    pub name: String,
    pub image: PinnedImage,
}

/// The image that a tag points to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaggedImage {
    pub id: String,
    /// The digest of its manifest or index; empty if the tag was set on a machine, and not by a registry.
    pub digest: String,
    /// The earlier digests of the tag that led to the same image. An index changes with any of its platforms.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub earlier_digests: Vec<String>,
    /// When a scheduled check first found it.
    pub since: Timestamp,
}

/// A deployed image with the one to take its place.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replacement {
    pub old: DeployedImage,
    pub new: TaggedImage,
}

/// A request to deploy the same files with other images.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImageUpdate {
    pub replacements: Vec<Replacement>,
    /// Whether all builds run again, on the images that the tags of their bases point to.
    pub pulls_bases: bool,
    /// Whether all builds run again without the cache.
    pub no_cache: bool,
    /// The time of the request, which gives the rebuilt images new names.
    pub at: Timestamp,
    /// The rules for the rollout, if `x-update` has made the request.
    pub automatic: Option<RolloutPolicy>,
}

/// What the history of a stack remembers about its tags.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UpdateRecord {
    /// The result of the last scheduled check, by [`DeployedImage::name`].
    pub tags: BTreeMap<String, TaggedImage>,
    /// The IDs and digests of the images that rollbacks have left, the oldest first.
    rejected: Vec<String>,
    /// The services whose images a user has rolled back, until a deployment gives them others.
    rolled_back: BTreeSet<String>,
    /// The revisions that `x-update` has deployed.
    automatic: BTreeSet<u64>,
}

/// The progress of a run of `x-update`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UpdateRun {
    /// Whether its check has found an image that no earlier one knew.
    pub has_news: bool,
    /// What it deploys; empty until then.
    pub replacements: Vec<Replacement>,
    /// The newest revision before that.
    pub revision: u64,
}

/// Returns an ID as it is, and the digest of `NAME@DIGEST`.
fn identity(image: &str) -> &str {
    image.rsplit('@').next().unwrap_or(image)
}

/// Returns a name without its architecture, and that architecture.
#[must_use]
pub fn split_name(name: &str) -> (&str, Option<&str>) {
    let parts = name.split_once('#');
    parts.map_or((name, None), |(tag, architecture)| {
        (tag, Some(architecture))
    })
}

impl DeployedImage {
    /// Returns whether a tag still points to this image.
    #[must_use]
    pub fn is(&self, tagged: &TaggedImage) -> bool {
        // A mixed cluster runs all platforms of an index, so one platform's image does not stand for it.
        let earlier = match self.usage {
            Usage::Base => &tagged.earlier_digests[..],
            Usage::Main | Usage::Other => &[],
        };
        let mut known = [&tagged.id, &tagged.digest].into_iter().chain(earlier);
        known.any(|known| self.image.ids().any(|image| identity(image) == known))
    }
}

impl Replacement {
    /// Returns the name that pulls exactly the new image, unless it is in no registry.
    #[must_use]
    pub fn source(&self) -> Option<String> {
        let (tag, architecture) = split_name(&self.old.name);
        let pinned = format!("{tag}@{}", self.new.digest);
        (!self.new.digest.is_empty()).then(|| units::variant(&pinned, architecture))
    }

    /// Returns the new image as a spec names it. A base needs its digest, because only the building node has it.
    #[must_use]
    pub fn pinned(&self) -> PinnedImage {
        let needs_digest = self.old.usage == Usage::Base || self.old.image.is_digest();
        match self.source() {
            Some(source) if needs_digest => split_name(&source).0.into(),
            _ => self.new.id.as_str().into(),
        }
    }

    /// Describes some replacements: ``image `app:1` of `web` and `worker` ``.
    #[must_use]
    pub fn describe(all: &[Self]) -> String {
        let mut users = BTreeMap::<_, BTreeSet<&str>>::new();
        for DeployedImage {
            service,
            usage,
            name,
            ..
        } in all.iter().map(|replacement| &replacement.old)
        {
            let noun = match usage {
                Usage::Base => "base image",
                Usage::Main | Usage::Other => "image",
            };
            let image = format!("{noun} `{}`", split_name(name).0);
            users.entry(image).or_default().insert(service);
        }
        let texts = users.into_iter().map(|(image, services)| {
            format!("{image} of `{}`", Vec::from_iter(services).join("`, `"))
        });
        Vec::from_iter(texts).join(" and ")
    }
}

impl ImageUpdate {
    /// Gives the services of a request their new images, except those that must be built.
    pub fn apply_to(&self, request: &mut ApplyStack) {
        for replacement in &self.replacements {
            let DeployedImage { service, name, .. } = &replacement.old;
            let Some(spec) = request.spec.services.get_mut(service) else {
                continue;
            };
            match replacement.old.usage {
                Usage::Main if spec.tag_for_platform().as_ref() == Some(name) => {
                    Arc::make_mut(spec).image_id = Some(replacement.pinned());
                    if request.force_recreate.insert(service.clone()) {
                        request.newer_images.insert(service.clone());
                    }
                }
                Usage::Other if spec.other_names().any(|other| other == name) => {
                    let images = &mut Arc::make_mut(spec).other_images;
                    images.insert(name.clone(), replacement.pinned());
                    request.force_recreate.insert(service.clone());
                    request.newer_images.remove(service);
                }
                _ => {}
            }
        }
        if let Some(policy) = self.automatic {
            request.rollout = Some(policy);
            crate::access::ENGINE.clone_into(&mut request.note.author);
            request.note.message = format!("update {}", Replacement::describe(&self.replacements));
        }
    }
}

impl ApplyStack {
    /// Returns whether a user has typed the command that deploys it.
    pub(crate) fn is_attended(&self) -> bool {
        self.note.origin == crate::RevisionOrigin::Up
            && !self.reloads_files
            && !self.is_automatic_update()
    }

    /// Returns whether `x-update` has made the request.
    pub(crate) fn is_automatic_update(&self) -> bool {
        (self.update.as_ref()).is_some_and(|update| update.automatic.is_some())
    }
}

impl ServiceSpec {
    /// Returns the value of `x-update`, if it counts.
    #[must_use]
    pub fn update_rule(&self) -> Option<UpdateRule> {
        self.has_jobs().then(|| self.compose.update_rule().ok()?)?
    }

    /// Returns whether a build makes its image.
    #[must_use]
    pub fn is_built(&self) -> bool {
        self.compose.build.is_some() || self.is_built_from_commit()
    }

    /// Returns the base images of its build whose tags can move.
    pub fn movable_bases(&self) -> impl Iterator<Item = (&String, &PinnedImage)> {
        let bases = self.base_images.iter();
        bases.filter(|(name, _)| *name != SCRATCH && can_move(split_name(name).0))
    }

    /// Returns whether its image may have come from a registry, under a tag that can move.
    pub(crate) fn follows_registry(&self) -> bool {
        let name = self.compose.image.as_deref();
        // `up` tries to pull a name with a registry or a namespace before it builds it.
        let is_pulled = |name: &str| {
            self.compose.build.is_none() || self.base_images.is_empty() && name.contains('/')
        };
        name.is_some_and(|name| can_move(name) && is_pulled(name))
    }

    /// Returns whether a scheduled check could find anything.
    pub(crate) fn has_tags(&self) -> bool {
        let never_pulls = self.compose.effective_pull_policy() == Ok(PullPolicy::Never);
        self.is_built() || !never_pulls && self.images().any(can_move)
    }

    fn tag_for_platform(&self) -> Option<String> {
        let tag = self.compose.image.as_deref()?;
        Some(units::variant(tag, self.compose.platform.as_deref()))
    }
}

impl History {
    /// Returns the images of the newest revision whose tags can move.
    #[must_use]
    pub fn deployed_images(&self) -> Vec<DeployedImage> {
        let running = self.newest().filter(|_| self.removed_at.is_none());
        running.map_or_else(Vec::new, |revision| self.images_of(revision))
    }

    /// Returns when `x-update` first gave a service this image.
    #[must_use]
    pub fn updated_at(&self, service: &str, image: &PinnedImage) -> Option<Timestamp> {
        let has_it = |revision: &Revision| {
            let deployed = revision.services.get(service);
            deployed.is_some_and(|deployed| deployed.image.as_ref() == Some(image))
        };
        let mut revisions = self.revisions.iter();
        let first = revisions.find(|it| has_it(it) && self.updates.is_automatic(it.number));
        first.map(|revision| revision.at)
    }

    /// Returns the built services whose base images were not recorded, as in release 0.5.
    pub fn unknown_bases(&self) -> impl Iterator<Item = &String> {
        let services = self.newest().into_iter().flat_map(|it| self.services(it));
        let unknown = services.filter(|(_, spec, _)| {
            spec.is_built() && spec.base_images.is_empty() && !spec.follows_registry()
        });
        unknown.map(|(name, ..)| name)
    }

    fn images_of(&self, revision: &Revision) -> Vec<DeployedImage> {
        let mut found = Vec::new();
        for (service, spec, image) in self.services(revision) {
            let mut add = |usage, name: &String, image: &PinnedImage| {
                found.push(DeployedImage {
                    service: service.clone(),
                    usage,
                    name: name.clone(),
                    image: image.clone(),
                });
            };
            if spec.follows_registry()
                && let Some((name, image)) = spec.tag_for_platform().zip(image)
            {
                add(Usage::Main, &name, image);
            }
            for (name, image) in spec.movable_bases() {
                add(Usage::Base, name, image);
            }
            for (name, image) in &spec.other_images {
                add(Usage::Other, name, image);
            }
        }
        // The service that builds an image stands for all that use it.
        let built = self
            .services(revision)
            .filter(|(_, spec, _)| spec.is_built() && !spec.follows_registry());
        let built =
            BTreeSet::from_iter(built.filter_map(|(_, spec, _)| spec.compose.image.as_deref()));
        found.retain(|image| !built.contains(split_name(&image.name).0));
        found
    }
}

impl UpdateRecord {
    /// Returns whether a rollback has left this image.
    #[must_use]
    pub fn is_rejected(&self, image: &TaggedImage) -> bool {
        let known = [&image.id, &image.digest].into_iter();
        (known.chain(&image.earlier_digests)).any(|known| self.rejected.contains(known))
    }

    /// Returns whether a rollback has left a deployed image.
    #[must_use]
    pub fn was_rejected(&self, image: &PinnedImage) -> bool {
        (image.ids().map(identity)).any(|known| self.rejected.iter().any(|it| it == known))
    }

    /// Returns whether `x-update` has deployed a revision.
    #[must_use]
    pub fn is_automatic(&self, revision: u64) -> bool {
        self.automatic.contains(&revision)
    }
}
