//! Keeps the builds of a stack on their base images until an update asks for others, and names the results.
//!
//! A name always stands for one image, because rollbacks and other nodes rely on it. It therefore ends with a hash of
//! the build's files, followed by a hash of its bases.

use std::collections::BTreeMap;
use std::sync::Arc;

use client::build::BuildOptions;
use cluster::updates::{ImageUpdate, Usage};
use cluster::{ServiceSpec, Source, State};

use crate::sha256;

/// The digits of the hash in an image's name, and those among them that depend only on the build's files.
const DIGITS: usize = 16;
const FILE_DIGITS: usize = 10;

/// What a stack has built so far, and what it is asked to change.
#[derive(Default)]
pub(crate) struct Deployed {
    /// The newest specs of its built services.
    specs: BTreeMap<String, Arc<ServiceSpec>>,
    pub(super) update: Option<Box<ImageUpdate>>,
}

impl Deployed {
    /// Describes the stacks of a source, by name.
    pub(crate) fn of_source(state: &State, source: &Source) -> BTreeMap<String, Self> {
        let mut stacks = BTreeMap::new();
        for (name, followed) in source.stacks.iter().filter(|(_, stack)| stack.is_owned) {
            let history = state.histories.get(name);
            let newest = history.and_then(|history| Some(history.services(history.newest()?)));
            let built = newest.into_iter().flatten();
            let built = built.filter(|(_, spec, _)| spec.is_built_from_commit());
            let specs =
                BTreeMap::from_iter(built.map(|(name, spec, _)| (name.clone(), spec.clone())));
            let update = followed.update.clone();
            if !specs.is_empty() || update.is_some() {
                stacks.insert(name.0.clone(), Self { specs, update });
            }
        }
        stacks
    }

    /// Sets the bases and the name of a build. `prefix` is that name without its hash, and `files` the hash of its files.
    /// Returns whether the update has asked for the build.
    pub(super) fn complete(&self, build: &mut BuildOptions, prefix: &str, files: &str) -> bool {
        let spec = self.specs.get(&build.name);
        let bases = spec.into_iter().flat_map(|spec| spec.movable_bases());
        let mut bases = BTreeMap::from_iter(bases.map(|(name, image)| (name, image.clone())));
        let running = spec.and_then(|spec| spec.compose.image.as_ref());
        let mut requested_at = None;
        if let Some(update) = &self.update {
            for replacement in &update.replacements {
                // Other services may run the same build.
                let user = self.specs.get(&replacement.old.service);
                if replacement.old.usage == Usage::Base
                    && user.is_some_and(|it| it.compose.image.as_ref() == running)
                {
                    bases.insert(&replacement.old.name, replacement.pinned());
                    (requested_at, build.pull) = (Some(update.at), false);
                }
            }
            if update.pulls_bases || update.no_cache {
                requested_at = Some(update.at);
            }
            build.refreshes_bases = update.pulls_bases;
            build.no_cache |= update.no_cache;
        }
        let start = format!("{prefix}{}", &files[..FILE_DIGITS]);
        let name = match running.filter(|name| name.starts_with(&start)) {
            Some(name) if requested_at.is_none() => name.clone(),
            None if requested_at.is_none() && bases.is_empty() => {
                format!("{prefix}{}", &files[..DIGITS])
            }
            _ => {
                let rest = sha256(api::convert::to_json(&(&bases, requested_at)));
                format!("{start}{}", &rest[..DIGITS - FILE_DIGITS])
            }
        };
        // Other names are not set: a source must not replace the images of other stacks.
        build.names = vec![name];
        if !build.pull && !build.refreshes_bases {
            let digests = bases.iter().filter_map(|(name, image)| {
                let (_, digest) = image.single()?.split_once('@')?;
                Some(((*name).clone(), digest.to_owned()))
            });
            build.base_digests = digests.collect();
        }
        requested_at.is_some()
    }
}
