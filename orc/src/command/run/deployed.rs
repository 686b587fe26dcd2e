//! Decides when `orc run` uses the deployed service instead of the Compose file: the stack is deployed from Git, or the
//! file describes a release that was rolled back. `--build` asks for the local files anyway.

use std::collections::BTreeMap;

use client::Client;
use client::cluster::{ServiceSpec, StackName, StackSpec, VolumeName};
use client::failure::{Failure, Outcome};
use client::one_off::{RunOverrides, of_deployed, restored_stack};
use client::ops::images::BuildPolicy;
use client::ops::up::RunImages;
use client::project::stack_request::StackRequest;
use client::status::watch::StackWatch;
use compose_spec::LoadRequest;

use super::Args;
use super::one_off::OneOff;
use crate::global::Global;
use crate::output::Output;
use crate::project;

pub(super) fn asks_for_files(args: &Args) -> bool {
    args.image.is_some() || args.build.options(None).build == BuildPolicy::Always
}

/// Returns the container for a service of a Git-managed stack. Its files need not be on this machine.
pub(super) async fn followed(
    args: &Args,
    flags: (&LoadRequest, &RunOverrides),
    global: &Global,
    output: &Output,
) -> Outcome<Option<(OneOff, ServiceSpec)>> {
    let has_only_name =
        global.project_name.is_some() && global.files.is_empty() && args.image.is_none();
    if asks_for_files(args) && !has_only_name {
        return Ok(None);
    }
    let name = match &global.project_name {
        Some(name) => Some(name.clone()),
        None => project::stack_name(global).await,
    };
    let Some(name) = name else {
        return Ok(None);
    };
    let mut client = global.connect().await?;
    if client.followed(&name).await.is_none() {
        return Ok(None);
    }
    let watch = StackWatch::open(&mut client, &name).await?;
    let service = args.service();
    let Some((view, found)) =
        (watch.view()).and_then(|view| Some((view, view.services.get(service)?)))
    else {
        if has_only_name {
            return Err(Failure::new(format!("no such service: {service}"))
                .hint("to run a service of another profile, name its Compose file with `-f`"));
        }
        output.note(&format!(
            "using the Compose file, because `{service}` is not deployed from Git"
        ));
        return Ok(None);
    };
    if !has_only_name {
        output.note(&format!(
            "`{service}` runs as deployed from Git; add `--build` to use the local files"
        ));
    }
    let specs = view.services.values().map(|service| &service.spec);
    let volumes = specs.flat_map(|spec| spec.volumes.clone()).collect();
    let deployed = (&*found.spec, &volumes);
    let spec = container(args, &name, deployed, flags, &mut client, output).await?;
    Ok(Some((OneOff::new(client, watch, name, service)?, spec)))
}

/// Returns the deployed stack and the container's spec, if the Compose file describes a release that was rolled back.
/// `local` comes from the file alone, and `own` from the file and the flags.
pub(super) async fn restored(
    args: &Args,
    (local, own): (&StackRequest, &StackRequest),
    flags: (&LoadRequest, &RunOverrides),
    client: &mut Client,
    output: &Output,
) -> Outcome<Option<(StackSpec, ServiceSpec)>> {
    let (name, service) = (&local.put.spec.name, args.service().as_str());
    let spec = local.put.spec.services.get(service);
    let Some(spec) = spec.filter(|_| !asks_for_files(args)) else {
        return Ok(None);
    };
    let Some(mut stack) = restored_stack(client, name, (service, spec), output).await? else {
        return Ok(None);
    };
    let Some(spec) = stack.services.get(service).cloned() else {
        return Ok(None);
    };
    // `-v` may name a volume that no deployed service uses.
    let mut volumes = own.put.spec.volumes.clone();
    volumes.extend(stack.volumes.clone());
    let names = volumes
        .iter()
        .map(|(key, volume)| (key.clone(), volume.name.clone()));
    let spec = container(
        args,
        &name.0,
        (&spec, &names.collect()),
        flags,
        client,
        output,
    )
    .await?;
    volumes.retain(|key, _| spec.volumes.contains_key(key));
    stack.volumes.extend(volumes);
    Ok(Some((stack, spec)))
}

/// Applies the flags to a deployed service, uploads the files that they mount, and makes the pull that they ask for.
async fn container(
    args: &Args,
    stack: &str,
    deployed: (&ServiceSpec, &BTreeMap<String, VolumeName>),
    (to_load, overrides): (&LoadRequest, &RunOverrides),
    client: &mut Client,
    output: &Output,
) -> Outcome<ServiceSpec> {
    let request = LoadRequest {
        project_name: Some(stack.to_owned()),
        ..to_load.clone()
    };
    let site = client.site();
    let (mut spec, uploads) =
        of_deployed(site, deployed, &request, args.service(), overrides, output)?;
    uploads.upload_blobs(client).await?;
    // No registry may have an image that was built.
    if args.pull.as_deref() == Some("always")
        && spec.compose.build.is_none()
        && !spec.is_built_from_commit()
    {
        spec.image_id = None;
        let (stack, service) = (
            StackName(stack.to_owned()),
            (args.service().as_str(), &mut spec),
        );
        RunImages::default()
            .pin(client, &stack, service, output)
            .await?;
    }
    Ok(spec)
}
