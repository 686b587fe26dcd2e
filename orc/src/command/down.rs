//! `orc down`: removes a stack.

use std::collections::BTreeSet;

use client::cluster::view::{StackView, VolumeView};
use client::cluster::{NetworkName, ServiceKey, StopOptions, VolumeName};

use super::lifecycle;
use crate::cli::Global;
use crate::output::Output;
use crate::output::progress::{Renderer, Status, Step, Widths};
use crate::project::{self, Stack};
use crate::wait;
use client::Client;
use client::build::image_name;
use client::failure::{Failure, Outcome};
use client::pick;
use client::watch::StackWatch;

/// Flags of `orc down`.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct Args {
    /// Also remove the stack's named volumes with their data, and its history
    #[arg(short, long)]
    volumes: bool,
    /// Seconds to wait for a container to stop before killing it
    #[arg(short, long, value_name = "SECONDS")]
    timeout: Option<u64>,
    /// Accepted for compatibility; orphans are always removed
    #[arg(long)]
    remove_orphans: bool,
    /// Also remove the services' images
    #[arg(long, value_enum, value_name = "WHICH")]
    rmi: Option<Rmi>,
    /// Services to remove; networks, volumes and other services stay [default: the whole stack]
    services: Vec<String>,
}

/// The images to remove with the stack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Rmi {
    /// All images that services use.
    All,
    /// Images that were built for services without `image`.
    Local,
}

/// Removes the stack, or the containers of some of its services. Then calls the providers.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let found = project::stack(global, output)?;
    if global.dry_run && args.services.is_empty() {
        let mut client = Client::connect(&global.dirs()?).await?;
        return plan(args, &found, &mut client, output).await;
    }
    match args.services.as_slice() {
        [] => remove(args, &found, global, output).await?,
        named => lifecycle::remove(found.clone(), named, args.timeout, global, output).await?,
    }
    if global.dry_run {
        return Ok(());
    }
    found.providers.only(&args.services).down(output).await
}

async fn remove(args: &Args, found: &Stack, global: &Global, output: &Output) -> Outcome {
    let mut client = Client::connect(&global.dirs()?).await?;
    let Stack { name: stack, .. } = found;
    let mut watch = StackWatch::open(&mut client, stack).await?;
    let before = watch.view().cloned();
    let volumes_to_remove = volumes_to_remove(args, found, &mut client, output).await?;
    let stop = StopOptions {
        signal: None,
        grace_ms: args.timeout.map(|seconds| seconds.saturating_mul(1000)),
    };
    let Some(version) = client
        .remove_stack(stack, &volumes_to_remove, args.volumes, stop)
        .await?
    else {
        output.note(&format!(
            "nothing to remove: stack `{stack}` does not exist"
        ));
        return Ok(());
    };
    watch.wait_for_version(version).await?;

    let mut renderer = output.progress();
    let shown = RemovalProgress::new(before.as_ref(), volumes_to_remove);
    loop {
        shown.update(watch.view(), renderer.as_mut());
        match watch.view() {
            None => break,
            Some(view) if !view.removing => {
                renderer.finish();
                return Err(Failure::new(format!(
                    "stack `{stack}` was started again by another command"
                )));
            }
            Some(_) => {}
        }
        wait::changed(&mut watch, renderer.as_mut()).await?;
    }
    renderer.finish();
    remove_images(&mut client, images(before.as_ref(), args.rmi), output).await;
    Ok(())
}

/// Returns the volumes to remove with the stack: those that the file declares as its own; without a file, those that the
/// stack created. As in Docker Compose, a volume that another stack uses is kept with a warning.
async fn volumes_to_remove(
    args: &Args,
    stack: &Stack,
    client: &mut Client,
    output: &Output,
) -> Outcome<Vec<VolumeName>> {
    if !args.volumes || !args.services.is_empty() {
        return Ok(Vec::new());
    }
    let mut to_remove = Vec::new();
    for VolumeView { volume, users } in client.resources().await?.volumes {
        let name = volume.spec.name;
        let own = match &stack.volumes {
            Some(declared) => declared.contains(&name) && !volume.stack.is_standalone(),
            None => volume.stack.0 == stack.name,
        };
        match users.iter().find(|user| user.stack.0 != stack.name) {
            _ if !own => {}
            Some(ServiceKey { stack, service }) => {
                output.warning(&format!(
                    "volume `{name}` is kept: service `{service}` of stack `{stack}` uses it"
                ));
            }
            None => to_remove.push(name),
        }
    }
    Ok(to_remove)
}

/// Prints what would be removed with the whole stack.
async fn plan(args: &Args, stack: &Stack, client: &mut Client, output: &Output) -> Outcome {
    let view = client.stack(&stack.name).await?;
    let mut to_remove = Vec::new();
    for (name, service) in view.iter().flat_map(|view| &view.services) {
        to_remove.extend(
            service
                .tasks
                .values()
                .map(|task| pick::replica_name(name, task.task.slot)),
        );
    }
    let networks = view.iter().flat_map(|view| view.networks.keys());
    to_remove.extend(networks.map(|name| format!("network {}", name.0)));
    let volumes = volumes_to_remove(args, stack, client, output).await?;
    to_remove.extend(volumes.iter().map(|name| format!("volume {}", name.0)));
    let images = images(view.as_ref(), args.rmi).into_iter();
    to_remove.extend(images.map(|name| format!("image {name}, unless it is in use")));
    if to_remove.is_empty() {
        output.line("nothing to do");
    }
    to_remove
        .iter()
        .for_each(|object| output.line(&format!("remove  {object}")));
    Ok(())
}

/// Removes images, except those that are still in use.
async fn remove_images(client: &mut Client, names: BTreeSet<String>, output: &Output) {
    for name in names {
        match client.remove_images(vec![name.clone()], false).await {
            Ok(_) => output.note(&format!("image `{name}` removed")),
            Err(Failure::Problem(problem)) => {
                let why = problem.causes.first().unwrap_or(&problem.message);
                output.warning(&format!("image `{name}` was kept: {why}"));
            }
            Err(Failure::Exit(_)) => {}
        }
    }
}

/// Returns the names of the images to remove with a stack.
fn images(view: Option<&StackView>, rmi: Option<Rmi>) -> BTreeSet<String> {
    let (Some(view), Some(rmi)) = (view, rmi) else {
        return BTreeSet::new();
    };
    let mut images = BTreeSet::new();
    for (name, service) in &view.services {
        let spec = &service.spec;
        // A container of `orc run` uses the image of its service.
        let name = spec
            .one_off
            .as_ref()
            .map_or(name, |one_off| &one_off.service);
        let is_selected = |image: &&String| match rmi {
            Rmi::All => true,
            Rmi::Local => spec.compose.build.is_some() && **image == image_name(&view.name.0, name),
        };
        images.extend(spec.compose.image.iter().filter(is_selected).cloned());
    }
    images
}

/// Shows the removal of a stack.
struct RemovalProgress {
    objects: Vec<Object>,
}

impl RemovalProgress {
    fn new(before: Option<&StackView>, volumes: Vec<VolumeName>) -> Self {
        let mut objects: Vec<Object> = volumes.into_iter().map(Object::Volume).collect();
        if let Some(view) = before {
            objects.extend(view.services.keys().cloned().map(Object::Service));
            objects.extend(view.networks.keys().cloned().map(Object::Network));
        }
        Self { objects }
    }

    fn update(&self, view: Option<&StackView>, renderer: &mut dyn Renderer) {
        let steps: Vec<_> = self
            .objects
            .iter()
            .map(|object| object.step(view))
            .collect();
        let labels = steps.iter().map(|(_, step)| step.label.as_str());
        renderer.reserve(Widths::of(labels, std::iter::empty()));
        for (key, step) in steps {
            renderer.update(&key, step);
        }
    }
}

/// A part of the stack that is removed.
enum Object {
    Service(String),
    Volume(VolumeName),
    Network(NetworkName),
}

impl Object {
    /// Returns the key that the lines are sorted by, and the progress.
    fn step(&self, view: Option<&StackView>) -> (String, Step) {
        match self {
            Self::Service(name) => {
                let service = view.and_then(|view| view.services.get(name));
                (format!("0 {name}"), wait::removal_step(name, service))
            }
            Self::Volume(name) => {
                let exists = view.is_some_and(|view| view.volumes.contains_key(name));
                (format!("1 {name}"), shared("volume", &name.0, exists))
            }
            Self::Network(name) => {
                let exists = view.is_some_and(|view| view.networks.contains_key(name));
                (format!("2 {name}"), shared("network", &name.0, exists))
            }
        }
    }
}

fn shared(label: &str, name: &str, exists: bool) -> Step {
    let (word, status) = if exists {
        ("removing", Status::Working)
    } else {
        ("removed", Status::Done)
    };
    Step {
        label: label.to_owned(),
        text: format!("{name} {word}"),
        note: String::new(),
        transfer: None,
        nodes: String::new(),
        status,
    }
}
