//! Reads from a request which role it needs on which target, and how the audit log describes it.
//!
//! Invariant: a description has only names. Commands, variables and options can contain secrets.

use cluster::access::{self, Role, Target};
use cluster::jobs::{self, Cause};
use cluster::{
    ApplyStack, DataAction, ResourceAction, Retry, RevisionOrigin, SourceAction, StackName, routes,
};
use prost::bytes::Bytes;
use tonic::Status;

use super::demand::Demand;
use super::frames::decode;
use crate::control::set_run_request::Action as RunAction;
use crate::convert::from_json;
use crate::{control, node, sources};

type Demanded = Result<Demand, Status>;

/// For calls whose message only a check needs.
pub(super) fn unchanged(_: &Bytes, demand: Demand) -> Demanded {
    Ok(demand)
}

pub(super) fn list(bytes: &Bytes, demand: Demand) -> Demanded {
    let stack = decode::<control::ListRequest>(bytes)?.stack;
    Ok(stack.into_iter().fold(demand, Demand::stack))
}

pub(super) fn watch(bytes: &Bytes, demand: Demand) -> Demanded {
    let stack = decode::<control::WatchRequest>(bytes)?.stack;
    Ok(stack.into_iter().fold(demand, Demand::stack))
}

pub(super) fn set_run(bytes: &Bytes, demand: Demand) -> Demanded {
    let request: control::SetRunRequest = decode(bytes)?;
    let demand = match request.action() {
        RunAction::Start => demand,
        RunAction::Stop => demand.named("stop"),
        RunAction::Restart | RunAction::RestartNoDeps => demand.named("restart"),
        RunAction::Remove => demand.needs(Role::Deploy, "rm"),
    };
    let replicas = request
        .replicas
        .iter()
        .map(|replica| format!("{}-{}", replica.service, replica.slot));
    let names = Vec::from_iter(request.services.iter().cloned().chain(replicas));
    Ok(demand.stack(request.stack).detail(names.join(" ")))
}

pub(super) fn scale(bytes: &Bytes, demand: Demand) -> Demanded {
    let request: control::ScaleRequest = decode(bytes)?;
    // Commands send an empty request to learn whether the managers accept changes.
    if request.replicas.is_empty() {
        return Ok(demand.recorded_if(false));
    }
    let mut sizes = Vec::from_iter(
        request
            .replicas
            .iter()
            .map(|(name, count)| format!("{name}={count}")),
    );
    sizes.sort();
    Ok(demand.stack(request.stack).detail(sizes.join(" ")))
}

pub(super) fn apply(bytes: &Bytes, demand: Demand) -> Demanded {
    let request: control::ApplyStackRequest = decode(bytes)?;
    let put: ApplyStack = from_json(&request.apply_stack_json, "the stack")?;
    let demand = match put.note.origin {
        _ if request.dry_run => demand.named("plan").recorded_if(false),
        RevisionOrigin::Rollback => demand.named("rollback"),
        // `orc run` creates the networks, volumes and dependencies of its container.
        _ if put.partial && put.services.is_empty() => {
            let names = Vec::from_iter(put.spec.services.into_keys());
            return Ok(demand
                .named("prepare run")
                .stack(put.spec.name.0)
                .detail(names.join(" ")));
        }
        _ => demand,
    };
    Ok(demand.stack(put.spec.name.0).detail(put.services.join(" ")))
}

pub(super) fn remove(bytes: &Bytes, demand: Demand) -> Demanded {
    let request: control::RemoveStackRequest = decode(bytes)?;
    let volumes = request.volumes.iter().map(|name| format!("volume {name}"));
    Ok(demand
        .stack(request.stack)
        .detail(Vec::from_iter(volumes).join(", ")))
}

pub(super) fn one_off(bytes: &Bytes, demand: Demand) -> Demanded {
    let request: control::CreateOneOffRequest = decode(bytes)?;
    Ok(demand.stack(request.stack).detail(request.service))
}

pub(super) fn trash(bytes: &Bytes, demand: Demand) -> Demanded {
    let request: node::TrashRequest = decode(bytes)?;
    let destination = Some(request.volume).filter(|name| !name.is_empty());
    let destination = destination.map(|name| format!(" as {name}"));
    let detail = request.ids.join(", ") + &destination.unwrap_or_default();
    Ok(demand.stack(request.stack).detail(detail))
}

pub(super) fn resource(bytes: &Bytes, demand: Demand) -> Demanded {
    use ResourceAction as Action;
    let request: control::SetResourceRequest = decode(bytes)?;
    let deploy = |action| demand.clone().needs(Role::Deploy, action);
    let admin = |action| demand.clone().named(action);
    let is_login = |key: &str| cluster::LoginScope::of_key(key).is_some();
    Ok(match from_json(&request.action_json, "the action")? {
        Action::RemoveNetwork(name) => deploy("network rm").on(Target::Network(name)),
        Action::RemoveVolume(name) => deploy("volume rm").volume(name),
        Action::CreateFile { key, .. } | Action::UpdateFile { key, .. } if is_login(&key) => {
            admin("registry add").on(Target::File(key))
        }
        Action::RemoveFile(key) if is_login(&key) => admin("registry rm").on(Target::File(key)),
        Action::CreateFile { key, .. } => deploy("secret create").on(Target::File(key)),
        Action::UpdateFile { key, .. } => deploy("secret update").on(Target::File(key)),
        Action::RemoveFile(key) => deploy("secret rm").on(Target::File(key)),
        Action::Data(DataAction::RemoveAnonymous(key, _)) => {
            deploy("volume rm").stack(key.stack.0).detail(key.service)
        }
        Action::Data(DataAction::Undelete(undeleted)) => deploy("trash restore")
            .stack(undeleted.stack.0)
            .detail(undeleted.volume),
        Action::Jobs(action) => match *action {
            jobs::Action::Start(key, Cause::Command) => {
                demand.needs(Role::Operate, "job run").job(key)
            }
            jobs::Action::Start(key, Cause::Restore(snapshot, _)) => {
                let origin = snapshot.repository().map(|name| format!(" of {name}"));
                let detail = format!(
                    "{} from {}{}",
                    key.service.service,
                    snapshot.short_id(),
                    origin.unwrap_or_default()
                );
                deploy("backup restore").job(key).detail(detail)
            }
            jobs::Action::StartWith { job, options } if options.accepts_size => {
                admin("accept backup size").job(job)
            }
            jobs::Action::StartWith { job, options } if options.opened_backup.is_some() => {
                admin("backup open").job(job)
            }
            jobs::Action::StartWith { job, .. } => demand.needs(Role::Operate, "job run").job(job),
            jobs::Action::SkipBackup { job } => deploy("backup skip").job(job),
            jobs::Action::Cancel { job, .. } => demand.needs(Role::Operate, "job stop").job(job),
            jobs::Action::Target(name, _) => admin("change backup target").detail(name),
            _ => admin("change jobs"),
        },
        Action::CreateNetwork(spec) => admin("network create").detail(spec.name),
        Action::CreateVolume(spec) => admin("volume create").detail(spec.name),
        Action::Data(_) => admin("move data"),
        Action::Container(name, _) => admin("change container").detail(name),
        Action::ConnectTask { task, network, .. } => admin("network connect")
            .task(task.to_string())
            .detail(network),
        Action::GrantDockerApi(key, true) => {
            admin("docker grant").stack(key.stack.0).detail(key.service)
        }
        Action::GrantDockerApi(key, false) => admin("docker revoke")
            .stack(key.stack.0)
            .detail(key.service),
        Action::Trust(prefix, _) => admin("change trust").detail(prefix),
        Action::Routes(action) => routing(*action, demand),
    })
}

fn routing(action: routes::Action, demand: Demand) -> Demand {
    let routes::Action::Maintenance(stack, mode) = action else {
        return demand.named("route set");
    };
    let demand = demand.stack(stack.0);
    match mode {
        Some(mode) if mode.allow.is_empty() => demand.needs(Role::Operate, "maintenance on"),
        Some(mode) => (demand.needs(Role::Operate, "maintenance on"))
            .detail(format!("allow {}", mode.allowed().join(" "))),
        None => demand.needs(Role::Operate, "maintenance off"),
    }
}

/// Describes a change of nodes or managers by the name of its variant, because the other fields can hold tokens.
pub(super) fn membership(bytes: &Bytes, demand: Demand) -> Demanded {
    let request: control::SetMembershipRequest = decode(bytes)?;
    let action: serde_json::Value =
        serde_json::from_slice(&request.action_json).unwrap_or_default();
    let variant = action.as_object().and_then(|fields| fields.keys().next());
    Ok(demand.detail(variant.map_or("", String::as_str).replace('_', " ")))
}

pub(super) fn run_output(bytes: &Bytes, demand: Demand) -> Demanded {
    let request: node::RunOutputRequest = decode(bytes)?;
    Ok(match Vec::from_iter(request.job.split('/'))[..] {
        [stack, _, _] if !stack.is_empty() => demand.stack(stack.to_owned()),
        // The job of a backup target belongs to no stack.
        _ => demand.on(Target::Cluster),
    })
}

pub(super) fn memory(bytes: &Bytes, demand: Demand) -> Demanded {
    let request: node::MemoryRequest = decode(bytes)?;
    Ok(match request.reserved_bytes.or(request.restricted_bytes) {
        Some(_) => demand.detail("memory ceilings"),
        None => demand.needs(Role::Read, "status").recorded_if(false),
    })
}

pub(super) fn pause(bytes: &Bytes, demand: Demand) -> Demanded {
    let request: node::PauseRequest = decode(bytes)?;
    Ok(demand
        .named(if request.paused { "pause" } else { "unpause" })
        .task(request.task))
}

fn no_target() -> Status {
    Status::invalid_argument("the first message must name the container")
}

pub(super) fn exec(bytes: &Bytes, demand: Demand) -> Demanded {
    let Some(node::exec_input::Kind::Start(start)) = decode::<node::ExecInput>(bytes)?.kind else {
        return Err(no_target());
    };
    let role = if start.privileged {
        Role::Admin
    } else {
        demand.role
    };
    let program = start
        .args
        .first()
        .and_then(|first| first.split([' ', '=']).next());
    Ok(Demand { role, ..demand }
        .detail(program.unwrap_or_default())
        .task(start.task))
}

pub(super) fn forward(bytes: &Bytes, demand: Demand) -> Demanded {
    let request: node::ForwardPart = decode(bytes)?;
    Ok(demand
        .task(request.task)
        .detail(format!("port {}", request.port)))
}

pub(super) fn copy_out(bytes: &Bytes, demand: Demand) -> Demanded {
    let request: node::CopyRequest = decode(bytes)?;
    Ok(demand.task(request.task).detail(request.path))
}

pub(super) fn copy_in(bytes: &Bytes, demand: Demand) -> Demanded {
    let Some(node::copy_part::Kind::Target(target)) = decode::<node::CopyPart>(bytes)?.kind else {
        return Err(no_target());
    };
    Ok(demand.task(target.task).detail(target.path))
}

/// The filter needs the name that was asked for.
pub(super) fn image_list(bytes: &Bytes, demand: Demand) -> Demanded {
    Ok(demand.detail(
        decode::<node::ImageListRequest>(bytes)?
            .reference
            .unwrap_or_default(),
    ))
}

pub(super) fn pull(bytes: &Bytes, demand: Demand) -> Demanded {
    Ok(demand.detail(decode::<node::ImagePullRequest>(bytes)?.reference))
}

pub(super) fn build(bytes: &Bytes, demand: Demand) -> Demanded {
    let request: node::ImageBuildRequest = decode(bytes)?;
    Ok(demand
        .on(Target::Image(
            request.names.first().cloned().unwrap_or_default(),
        ))
        .detail(request.names.join(" "))
        .recorded_if(!request.check && !request.dry_run))
}

pub(super) fn follow_run(bytes: &Bytes, demand: Demand) -> Demanded {
    let request: control::FollowRunRequest = decode(bytes)?;
    Ok(demand.job(from_json(&request.job_json, "the job")?))
}

pub(super) fn jobs_call(bytes: &Bytes, demand: Demand) -> Demanded {
    use jobs::Call;
    let request: control::JobsCall = decode(bytes)?;
    let listing = demand
        .clone()
        .needs(Role::Operate, "backup ls")
        .recorded_if(false);
    let deploy = |action| demand.clone().needs(Role::Deploy, action);
    let admin = |action| demand.clone().named(action);
    Ok(match from_json(&request.call_json, "the call")? {
        Call::Check(_) => listing.named("check backup target"),
        Call::List(key) => listing.stack(key.stack.0),
        Call::PlanRestore { service, .. } => {
            deploy("restore").recorded_if(false).stack(service.stack.0)
        }
        Call::ListRepository { repository } => listing.repository(&repository),
        Call::AwaitRollback { stack, .. } => listing.named("rollback").stack(stack.0),
        Call::Read { repository, .. } => deploy("backup extract").repository(&repository),
        Call::ListFiles { repository, .. } => deploy("backup files").repository(&repository),
        Call::RollBack { plan } => deploy("rollback with data")
            .detail(format!("r{}", plan.revision))
            .stack(plan.request.spec.name.0),
        // A stolen key must not be able to delete the backups, too.
        Call::Remove { repository, .. } => admin("backup rm").repository(&repository),
        Call::Catalog { .. } => listing.named(super::backups::CATALOG),
        Call::AddTarget(name, _) => admin("backup target add").detail(name),
        Call::Repair { target } => admin("backup repair").detail(target),
        Call::FetchSite(..) | Call::FetchDrill { .. } => admin("cluster restore"),
    })
}

pub(super) fn sync(bytes: &Bytes, demand: Demand) -> Demanded {
    let request: sources::SyncRequest = decode(bytes)?;
    let Some(retry) = from_json::<Option<Retry>>(&request.retry_json, "the retry")? else {
        // This only makes the engine look for a commit a little earlier.
        return Ok(demand.detail(request.name).recorded_if(false));
    };
    let role = match retry {
        // The client chooses the ids of these images, also for privileged services.
        Retry { ref images, .. } if !images.is_empty() => Role::Admin,
        Retry { ref updates, .. } if updates.values().any(|it| !it.replacements.is_empty()) => {
            Role::Admin
        }
        Retry {
            ref updates, prune, ..
        } if prune || !updates.is_empty() => Role::Deploy,
        _ => demand.role,
    };
    Ok(of_source(
        Demand { role, ..demand },
        request.name,
        retry.stack,
    ))
}

fn of_source(demand: Demand, source: String, stack: Option<StackName>) -> Demand {
    match stack {
        Some(stack) => demand.stack(stack.0).detail(source),
        None => demand.on(Target::Source(source)),
    }
}

pub(super) fn source(bytes: &Bytes, demand: Demand) -> Demanded {
    let request: sources::ChangeRequest = decode(bytes)?;
    let (demand, stack) = match from_json(&request.action_json, "the action")? {
        SourceAction::Suspend(stack, _) => (demand.needs(Role::Operate, "git suspend"), stack),
        SourceAction::Resume(stack) => (demand.needs(Role::Operate, "git resume"), stack),
        SourceAction::Unfollow => {
            return Ok(demand
                .needs(Role::Deploy, "git rm")
                .on(Target::Preview(StackName(request.name))));
        }
        SourceAction::Permit(permits, is_given) => {
            let demand = demand.named(if is_given { "git grant" } else { "git revoke" });
            (demand.detail(permits_text(&permits)), None)
        }
        SourceAction::SetPreviews(settings) => {
            let demand = demand.named("git set --previews");
            (demand.detail(permits_text(&settings.permits)), None)
        }
        _ => (demand.named("git set"), None),
    };
    Ok(of_source(demand, request.name, stack))
}

fn permits_text(permits: &std::collections::BTreeSet<cluster::Permit>) -> String {
    Vec::from_iter(permits.iter().map(ToString::to_string)).join(" ")
}

pub(super) fn prepare_stack(bytes: &Bytes, demand: Demand) -> Demanded {
    let request: crate::access_control::PrepareRequest = decode(bytes)?;
    let query: access::StackQuery = from_json(&request.query_json, "the query")?;
    Ok(demand.on(Target::StackSettings(StackName(query.stack))))
}

pub(super) fn link(bytes: &Bytes, demand: Demand) -> Demanded {
    let user = decode::<crate::access_control::LinkRequest>(bytes)?.user;
    Ok(match user.is_empty() {
        true => demand,
        false => demand
            .needs(Role::Admin, "ui login")
            .detail(format!("as {user}")),
    })
}

pub(super) fn access(bytes: &Bytes, demand: Demand) -> Demanded {
    use access::{Action, StackChange};
    let request: crate::access_control::ChangeRequest = decode(bytes)?;
    let describe = |user: String, rights: access::User| {
        let roles = rights
            .roles
            .iter()
            .map(|(pattern, role)| format!(" {role} {pattern}"));
        let permits = rights.permits.iter().map(|permit| format!(" {permit}"));
        user + &String::from_iter(roles.chain(permits))
    };
    Ok(match from_json(&request.action_json, "the action")? {
        Action::Grant { user, rights } => {
            demand.named("access grant").detail(describe(user, rights))
        }
        Action::Revoke { user, rights } => demand
            .named("access revoke")
            .detail(describe(user, rights.unwrap_or_default())),
        Action::Stack {
            stack,
            change: StackChange::Grant(permits),
        } => demand
            .named("access grant")
            .stack(stack.0)
            .detail(permits_text(&permits)),
        Action::Stack {
            stack,
            change: StackChange::Revoke(permits),
        } => demand
            .named("access revoke")
            .stack(stack.0)
            .detail(permits_text(&permits)),
        Action::Stack {
            stack,
            change: StackChange::Unconfine,
        } => demand.named("access unconfine").stack(stack.0),
        Action::SetDashboard(Some(settings)) => demand.named("ui enable").detail(settings.host),
        Action::SetDashboard(None) => demand.named("ui disable"),
        // Not even an admin may write entries or sessions.
        _ => {
            return Err(Status::invalid_argument(
                "only the engine takes this action",
            ));
        }
    })
}
