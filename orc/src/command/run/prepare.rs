//! Gives a stack what the container of `orc run` needs: its networks, its volumes and its dependencies.

use client::Client;
use client::convergence::Goal;
use client::failure::Outcome;
use client::one_off::FilesWithOverrides;
use client::ops::scope::required_goal;
use client::ops::up::{MovedTags, Up};
use client::ops::wait::{self, WaitCondition};
use client::stack_request::StackRequest;
use compose_spec::Loaded;

use super::Args;
use crate::output::Output;
use crate::project;

/// Creates the stack if needed, and starts the dependencies of the service. The service itself does not change. `own` is
/// the request that the container's spec comes from.
pub(super) async fn stack(
    args: &Args,
    loaded: &Loaded,
    files: &FilesWithOverrides,
    own: StackRequest,
    client: &Client,
    output: &Output,
) -> Outcome {
    let project = project::project(loaded)?;
    // The dependencies in a followed stack run as its commit says.
    if client.refuse_followed(&project.name).await.is_err() {
        return Ok(());
    }
    let mut request = StackRequest::new_at(client.site(), loaded, project, files)?;
    request.apply_compatibility(loaded);
    let put = &mut request.put;
    put.partial = true;
    put.spec.networks.extend(own.put.spec.networks);
    put.spec.volumes.extend(own.put.spec.volumes);
    let service = put.spec.services.remove_entry(&args.service);
    put.spec.services.retain(|_, _| !args.no_deps);
    let dependencies = Vec::from_iter(put.spec.services.keys().cloned());

    put.no_recreate = client
        .clone()
        .keeps_rollback(&project.name, &dependencies, output)
        .await?;

    let mut up = Up::check(client.clone(), &request, output).await?;
    let put = &mut request.put;
    if !dependencies.is_empty() {
        up.resolve_images(put, MovedTags::Apply, output).await?;
        up.refuse_paused(put)?;
    }
    // The engine remembers where the data of a service is. The mounts of a single `run -v` must not count for that.
    let view = up.watch.view().filter(|view| !view.removing);
    let is_new = view.is_none_or(|view| !view.services.contains_key(&args.service));
    if is_new && !up.has_compose_containers(&project.name, &args.service) {
        put.spec.services.extend(service);
        put.scale.insert(args.service.clone(), 0);
    }
    up.apply(&request, output).await?;

    let service = project.services.get(&args.service);
    // Indirect dependencies have no entry, and must have started.
    let goal = |name: &String| {
        let dependency = service.and_then(|service| service.depends_on.get(name));
        dependency.map_or(Some(Goal::Started), required_goal)
    };
    let doing = format!("cannot start the dependencies of `{}`", args.service);
    let mut conditions = Vec::from([Goal::Started, Goal::Healthy, Goal::Completed].map(|each| {
        let names = dependencies.iter().filter(|name| goal(name) == Some(each));
        WaitCondition::new(names.cloned(), each)
    }));
    conditions.retain(|condition| !condition.names.is_empty());
    wait::until_each_converged(&mut up.watch, &conditions, output, &doing).await
}
