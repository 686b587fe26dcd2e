//! Finds the builds whose Dockerfiles use the image of another service.

use std::collections::BTreeSet;

use compose_spec::{Files, Loaded, Project};

use super::BuildOptions;
use crate::report::Messages;

/// Declares each such image as the context `service:NAME`, so that it is built first.
pub fn link_builds(loaded: &Loaded, project: &mut Project, files: &dyn Files) {
    let built = project
        .services
        .iter()
        .filter(|(_, service)| service.build.is_some());
    let names = built.map(|(name, service)| {
        let own = super::image_of(project, name, service);
        let tags = service.build.iter().flat_map(|build| &build.tags);
        (
            name.clone(),
            tags.chain([&own])
                .map(|name| short_name(name).to_owned())
                .collect(),
        )
    });
    let names: Vec<(String, BTreeSet<String>)> = names.collect();
    for (name, own) in names.iter().filter(|_| names.len() > 1) {
        // The build itself reports mistakes.
        let options = BuildOptions::of_service(loaded, project, name, files);
        let images = options
            .ok()
            .flatten()
            .and_then(|options| options.images(files));
        for image in images
            .into_iter()
            .flatten()
            .filter(|image| !own.contains(short_name(image)))
        {
            let other = names
                .iter()
                .find(|(_, names)| names.contains(short_name(&image)));
            let build = project
                .services
                .get_mut(name)
                .and_then(|service| service.build.as_mut());
            if let Some(((other, _), build)) = other.zip(build) {
                build
                    .additional_contexts
                    .insert(image, format!("service:{other}"));
            }
        }
    }
}

/// Returns the name of an image without the parts that are implied.
#[must_use]
pub fn short_name(name: &str) -> &str {
    let name = name
        .trim_start_matches("docker.io/")
        .trim_start_matches("library/");
    name.trim_end_matches(":latest")
}

impl BuildOptions {
    /// Returns the images that the Dockerfile names, if it is on this host.
    fn images(&self, files: &dyn Files) -> Option<BTreeSet<String>> {
        let (_, text) = self.read_dockerfile(files, &Messages::default()).ok()?;
        let (file, _) = dockerfile::parse(&text).ok()?;
        let options = dockerfile::Options {
            target: self.target.clone(),
            args: self.args.clone(),
            contexts: self.contexts.keys().cloned().collect(),
            ..Default::default()
        };
        Some(file.plan(&options).ok()?.images())
    }
}
