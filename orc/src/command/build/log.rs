//! `orc logs --build`: prints the output of the last builds of services.

use std::collections::BTreeMap;

use client::Client;
use client::cluster::{FollowedView, StackName, has_source_tag};
use client::failure::{Failure, Outcome};
use client::status::nodes::Nodes;

use crate::global::Global;
use crate::output::{Output, raw};
use crate::project;

/// The name of the image of each service that is built.
type Images = BTreeMap<String, String>;

/// Prints the output of the last build of each service.
pub(crate) async fn print_log(services: &[String], global: &Global, output: &Output) -> Outcome {
    let stack = StackName(project::existing_stack(global, output).await?.name);
    let mut client = global.connect().await?;
    let images = match followed(&client, &stack).await {
        Some(followed) => of_commit(followed, services.is_empty()),
        None => of_file(services, global, output).await?,
    };
    if let Some(name) = services.iter().find(|name| !images.contains_key(*name)) {
        return Err(Failure::new(format!(
            "service `{name}` has no `build` section"
        )));
    }
    for (name, image) in images {
        if services.is_empty() || services.contains(&name) {
            print(&mut client, image).await?;
        }
    }
    Ok(())
}

/// Returns a stack whose images a source builds. Its first build may have failed, so the source need not own it yet.
async fn followed(client: &Client, stack: &StackName) -> Option<FollowedView> {
    let sources = client.site().sources().await.ok()?.list().await.ok()?;
    let mut views = sources
        .into_iter()
        .filter_map(|mut source| source.stacks.remove(stack));
    views.find(|view| view.is_owned || view.failed_build.is_some())
}

fn of_commit(followed: FollowedView, prefers_failure: bool) -> Images {
    let deployed = followed
        .images
        .into_iter()
        .map(|(service, (image, _))| (service, image));
    let mut images = Images::from_iter(deployed.filter(|(_, image)| has_source_tag(image)));
    if let Some(build) = followed.failed_build {
        images.retain(|_, _| !prefers_failure);
        images.insert(build.service, build.image);
    }
    images
}

async fn of_file(services: &[String], global: &Global, output: &Output) -> Outcome<Images> {
    let request = project::request_without_env_files(global, services)?;
    let loaded = project::load_briefly(&request, output)?;
    let (project, site) = (project::project(&loaded)?, global.site()?);
    site.prepare_stack(&loaded, &super::always_building(), true)
        .await?;
    let built = project
        .services
        .iter()
        .filter(|(_, service)| service.build.is_some());
    let images = built.map(|(name, service)| {
        let image = service
            .image
            .clone()
            .unwrap_or_else(|| project.image_name(name));
        (
            name.clone(),
            site.private_image_name(&image).unwrap_or(image),
        )
    });
    Ok(images.collect())
}

async fn print(client: &mut Client, image: String) -> Outcome {
    let mut log = client.build_log(image.clone()).await;
    // A source builds on the node that is the leader at that time.
    if log.is_err() && has_source_tag(&image) {
        for (_, mut node) in Nodes::all(client).await?.clients() {
            if let Ok(found) = node.build_log(image.clone()).await {
                log = Ok(found);
                break;
            }
        }
    }
    let mut log = log?;
    let failed = |status| client::refusal("cannot read the output of the build", &status);
    while let Some(part) = log.message().await.map_err(failed)? {
        raw::stdout(&part.data);
    }
    Ok(())
}
