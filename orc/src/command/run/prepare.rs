//! Gives a stack what the container of `orc run` needs: its networks, its volumes, its dependencies and its image.

use client::Client;
use client::cluster::view::StackView;
use client::cluster::{ApplyStack, ServiceSpec, StackName, StackSpec};
use client::convergence::Goal;
use client::failure::Outcome;
use client::one_off::avoid_rejected_image;
use client::ops::images::BuildPolicy;
use client::ops::scope::required_goal;
use client::ops::up::{MovedTags, RunImages, Up};
use client::ops::wait::{self, WaitCondition};
use client::project::stack_request::StackRequest;

use super::Args;
use crate::output::Output;

/// Creates the stack if needed, and starts the dependencies of the service. The service itself does not change. `request`
/// comes from the Compose file, and `own` is the request that the container's spec comes from.
pub(super) async fn stack(
    args: &Args,
    (mut request, own): (StackRequest, StackRequest),
    images: &RunImages,
    client: &Client,
    output: &Output,
) -> Outcome {
    let stack = request.put.spec.name.0.clone();
    // The dependencies in a followed stack run as its commit says.
    if client.refuse_followed(&stack).await.is_err() {
        return Ok(());
    }
    let put = &mut request.put;
    put.partial = true;
    put.spec.networks.extend(own.put.spec.networks);
    put.spec.volumes.extend(own.put.spec.volumes);
    let service = put.spec.services.remove_entry(args.service());
    put.spec.services.retain(|_, _| !args.no_deps);
    let dependencies = Vec::from_iter(put.spec.services.keys().cloned());

    put.no_recreate = client
        .clone()
        .keeps_rollback(&stack, &dependencies, output)
        .await?;

    let mut up = Up::check(client.clone(), &request, output).await?;
    let put = &mut request.put;
    if !dependencies.is_empty() {
        let builds = args.build.options(None).build == BuildPolicy::Always;
        if !builds && args.pull.as_deref() != Some("always") {
            up.client.keep_deployed_images(put).await?;
        }
        images.share_with(&mut up);
        up.resolve_images(put, MovedTags::Apply, output).await?;
        up.refuse_paused(put)?;
    }
    // The engine remembers where the data of a service is. The mounts of a single `run -v` must not count for that.
    let view = up.watch.view().filter(|view| !view.removing);
    let is_new = view.is_none_or(|view| !view.services.contains_key(args.service()));
    if is_new && !up.has_compose_containers(&stack, args.service()) {
        put.spec.services.extend(service.clone());
        put.scale.insert(args.service().clone(), 0);
    }
    up.apply(&request, output).await?;
    let service = service.as_ref().map(|(_, spec)| &**spec);
    wait_for(args, service, &dependencies, up, output).await
}

/// Ties the container from the Compose file to the exact image that `up` would choose, unless that was rolled back.
pub(super) async fn image(
    args: &Args,
    mut spec: ServiceSpec,
    (stack, images): (&str, &RunImages),
    client: &mut Client,
    output: &Output,
) -> Outcome<ServiceSpec> {
    // `build --shell` already names its image by id.
    if args.image.is_some() {
        return Ok(spec);
    }
    let (name, service) = (StackName(stack.to_owned()), args.service().as_str());
    (images.pin(client, &name, (service, &mut spec), output)).await?;
    if !super::deployed::asks_for_files(args) {
        avoid_rejected_image(client, &name, (service, &mut spec), output).await?;
    }
    Ok(spec)
}

/// Starts the dependencies of the service as a rollback has restored them. The Compose file may name others, such as the
/// migration of the rejected release.
pub(super) async fn restored_stack(
    args: &Args,
    mut stack: StackSpec,
    view: Option<&StackView>,
    client: &Client,
    output: &Output,
) -> Outcome {
    let service = stack.services.remove(args.service());
    let names = std::slice::from_ref(args.service());
    let view = view.filter(|_| !args.no_deps);
    let needed = view.map(|view| client::pick::with_dependencies(view, names));
    let needed = needed.unwrap_or_default();
    stack.services.retain(|name, _| needed.contains(name));
    let dependencies = Vec::from_iter(stack.services.keys().cloned());
    let request = StackRequest::restoring(ApplyStack {
        partial: true,
        no_recreate: true,
        ..ApplyStack::new(stack)
    });
    let mut up = Up::check(client.clone(), &request, output).await?;
    up.refuse_paused(&request.put)?;
    up.apply(&request, output).await?;
    wait_for(args, service.as_deref(), &dependencies, up, output).await
}

/// Waits until the dependencies meet the conditions of the service.
async fn wait_for(
    args: &Args,
    service: Option<&ServiceSpec>,
    dependencies: &[String],
    mut up: Up,
    output: &Output,
) -> Outcome {
    // Indirect dependencies have no entry, and must have started.
    let goal = |name: &String| {
        let dependency = service.and_then(|service| service.compose.depends_on.get(name));
        dependency.map_or(Some(Goal::Started), required_goal)
    };
    let doing = format!("cannot start the dependencies of `{}`", args.service());
    let mut conditions = Vec::from([Goal::Started, Goal::Healthy, Goal::Completed].map(|each| {
        let names = dependencies.iter().filter(|name| goal(name) == Some(each));
        WaitCondition::new(names.cloned(), each)
    }));
    conditions.retain(|condition| !condition.names.is_empty());
    wait::until_each_converged(&mut up.watch, &conditions, output, &doing).await
}
