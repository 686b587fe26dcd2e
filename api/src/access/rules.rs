//! The table of all calls that users can make: the role that each needs, its target, and the filter for its response.

use cluster::access::Role::{self, Admin, Deploy, Operate, Read};
use cluster::access::{Caller, Visible};
use cluster::{State, VolumeName};
use prost::bytes::Bytes;
use tonic::Status;

use super::checks::Check;
use super::demand::Demand;
use super::demands;
use super::filters::{self, Filter};
use super::frames::decode;
use crate::{control, node};

pub(super) const SIGN_IN: &str = "/orc.access.v1.Access/SignIn";
pub(super) const CHANGE_ACCESS: &str = "/orc.access.v1.Access/Change";

/// Completes the demand of a call from its first message. It may raise or lower the role.
type ReadDemand = fn(&Bytes, Demand) -> Result<Demand, Status>;
/// Returns the objects that a filter needs to know.
pub(super) type ListVisible = fn(&State, &Caller) -> Visible;

/// The treatment of one call.
pub(super) struct Rule {
    role: Role,
    /// The name of the call in the audit log.
    action: &'static str,
    /// Whether the log has each call, and not only the refused ones.
    pub(super) is_recorded: bool,
    /// Whether clients make the call only to learn their rights, so that a refusal says nothing.
    pub(super) is_probe: bool,
    /// Without this, the call needs its role on any stack.
    pub(super) demand: Option<ReadDemand>,
    pub(super) check: Check,
    pub(super) filter: Option<Filter>,
    pub(super) visible: Option<ListVisible>,
}

/// Returns a call that changes nothing, and returns no file of a container, an image, a volume or the host.
fn query(role: Role, action: &'static str) -> Rule {
    Rule {
        role,
        action,
        is_recorded: false,
        is_probe: false,
        demand: None,
        check: Check::Nothing,
        filter: None,
        visible: None,
    }
}

/// Returns any other call.
fn change(role: Role, action: &'static str) -> Rule {
    Rule {
        is_recorded: true,
        ..query(role, action)
    }
}

impl Rule {
    fn about(self, demand: ReadDemand) -> Self {
        Self {
            demand: Some(demand),
            ..self
        }
    }

    fn checked(self, check: Check) -> Self {
        Self { check, ..self }
    }

    fn filtered(self, filter: Filter) -> Self {
        Self {
            filter: Some(filter),
            ..self
        }
    }

    /// Adds a filter that needs the tasks, routes and volumes of the caller's stacks.
    fn narrowed(self, filter: Filter) -> Self {
        self.narrowed_by(State::visible_objects, filter)
    }

    fn narrowed_by(self, visible: ListVisible, filter: Filter) -> Self {
        Self {
            visible: Some(visible),
            ..self.filtered(filter)
        }
    }

    fn probe(self) -> Self {
        Self {
            is_probe: true,
            ..self
        }
    }

    pub(super) fn demand_of(&self, message: Option<&Bytes>) -> Result<Demand, Status> {
        let demand = Demand::new(self.role, self.action, self.is_recorded);
        match (self.demand, message) {
            (Some(read), Some(message)) => read(message, demand),
            // `orc forward` sends no message to learn whether it may forward. A service does nothing without one.
            (Some(_), None) => Ok(Demand {
                is_recorded: false,
                ..demand
            }),
            (None, _) => Ok(demand),
        }
    }
}

/// Reads the stack or the task of a request from one of its fields.
macro_rules! field {
    ($message:ty, $field:ident) => {
        |bytes, demand| Ok(demand.$field(decode::<$message>(bytes)?.$field))
    };
}

/// Returns the rule for the path of a call.
pub(super) fn of(path: &str) -> Option<Rule> {
    let (service, method) = path.strip_prefix("/orc.")?.split_once('/')?;
    match service {
        "control.v1.Control" => of_control(method),
        "node.v1.Node" => of_containers(method)
            .or_else(|| of_images(method))
            .or_else(|| of_node(method)),
        _ => of_other_services(service, method),
    }
}

// Many commands share a call such as `List`, so its action is not the name of one of them.
fn of_control(method: &str) -> Option<Rule> {
    Some(match method {
        "Version" => query(Read, "version").probe(),
        "List" => query(Read, "read stack")
            .about(demands::list)
            .filtered(filters::list),
        "Watch" => query(Read, "read stack")
            .about(demands::watch)
            .filtered(filters::watch),
        "GetHistory" => query(Read, "history")
            .about(field!(control::GetHistoryRequest, stack))
            .filtered(filters::history),
        "Resources" => {
            query(Read, "list resources").narrowed_by(State::visible_files, filters::resources)
        }
        "GetCluster" => query(Read, "node ls").narrowed(filters::cluster),
        "PlanMoves" => query(Read, "plan moves").narrowed(filters::moves),
        "SetRun" => change(Operate, "start").about(demands::set_run),
        "Scale" => change(Operate, "scale").about(demands::scale),
        "PutBlob" => query(Deploy, "upload").filtered(filters::remember_blob),
        "ApplyStack" => change(Deploy, "up")
            .about(demands::apply)
            .checked(Check::Apply)
            .filtered(filters::plan),
        "RemoveStack" => change(Deploy, "down")
            .about(demands::remove)
            .checked(Check::Remove),
        "CreateOneOff" => change(Deploy, "run")
            .about(demands::one_off)
            .checked(Check::OneOff),
        "HoldOneOff" => query(Deploy, "run").about(field!(control::HoldOneOffRequest, stack)),
        "SetResource" => change(Admin, "")
            .about(demands::resource)
            .checked(Check::Resource),
        "PlanVolumeMove" => query(Admin, "volume move"),
        "SetMembership" => change(Admin, "change nodes").about(demands::membership),
        "SetManagers" => change(Admin, "change managers").about(demands::membership),
        _ => return None,
    })
}

fn of_containers(method: &str) -> Option<Rule> {
    Some(match method {
        "Logs" => query(Read, "logs")
            .about(demands::unchanged)
            .checked(Check::Logs),
        "SearchLogs" => query(Read, "logs")
            .about(demands::unchanged)
            .checked(Check::SearchLogs),
        "KeptLogs" => query(Read, "logs").about(field!(node::StackRequest, stack)),
        "RunOutput" => query(Read, "job logs").about(demands::run_output),
        "Inspect" => query(Read, "inspect").about(field!(node::InspectRequest, task)),
        "Top" => query(Read, "top").about(field!(node::TaskRequest, task)),
        "Stats" | "WatchStats" => query(Read, "stats").narrowed(filters::stats),
        "Recorded" => query(Read, "stats").filtered(filters::recorded),
        "Signal" => change(Operate, "kill").about(field!(node::SignalRequest, task)),
        "Pause" => change(Operate, "pause").about(demands::pause),
        "Exec" => change(Deploy, "exec").about(demands::exec),
        "Attach" => change(Deploy, "attach").about(demands::exec),
        "Forward" => change(Deploy, "forward").about(demands::forward),
        "CopyOut" => change(Deploy, "cp from").about(demands::copy_out),
        "CopyIn" => change(Deploy, "cp to").about(demands::copy_in),
        "Export" => change(Deploy, "export").about(field!(node::TaskRequest, task)),
        "Changes" => change(Deploy, "list changed files").about(field!(node::TaskRequest, task)),
        "RemoveLogs" => change(Deploy, "remove logs").about(field!(node::StackRequest, stack)),
        "VolumeWritten" => query(Deploy, "check volume").about(|bytes, demand| {
            Ok(demand.volume(VolumeName(decode::<node::VolumePath>(bytes)?.name)))
        }),
        "Commit" => change(Admin, "commit").about(field!(node::CommitRequest, task)),
        "Limits" => change(Admin, "set limits").about(field!(node::LimitsRequest, task)),
        _ => return None,
    })
}

fn of_images(method: &str) -> Option<Rule> {
    let images: ListVisible = State::visible_images;
    Some(match method {
        "ImageList" => query(Read, "image ls")
            .about(demands::image_list)
            .narrowed_by(images, filters::images),
        "WatchPulls" => query(Read, "watch pulls").narrowed_by(images, filters::pulls),
        // The two requests have the same field.
        "BuildSources" => query(Deploy, "read context")
            .about(demands::unchanged)
            .checked(Check::BuildLog),
        "BuildLog" => query(Read, "logs")
            .about(demands::unchanged)
            .checked(Check::BuildLog),
        "BuildCache" => query(Read, "df"),
        "ImagePull" => change(Deploy, "pull")
            .about(demands::pull)
            .checked(Check::Pull),
        "ImageResolve" => query(Deploy, "resolve image")
            .about(demands::unchanged)
            .checked(Check::Resolve),
        "CheckImage" => query(Deploy, "check image")
            .about(demands::unchanged)
            .checked(Check::Image),
        "SendContext" => query(Deploy, "build")
            .about(demands::unchanged)
            .checked(Check::Context)
            .filtered(filters::remember_context),
        "ImageBuild" => change(Deploy, "build")
            .about(demands::build)
            .checked(Check::Build)
            .filtered(filters::remember_build),
        "RestrictedBuild" => change(Admin, "build"),
        "OpenContext" => query(Admin, "read context"),
        "ImageFromDocker" | "ImageLoad" => change(Admin, "image load"),
        "ImageSave" => change(Admin, "image save"),
        "ImageTag" => change(Admin, "image tag"),
        "ImagePush" => change(Admin, "push"),
        "ImageRemove" => change(Admin, "image rm"),
        "ImagePrune" | "CachePrune" => change(Admin, "image prune"),
        "Login" => change(Admin, "registry login"),
        _ => return None,
    })
}

fn of_node(method: &str) -> Option<Rule> {
    Some(match method {
        "CheckPaths" => query(Read, "check nodes"),
        "DiskUsage" => query(Read, "df").narrowed(filters::disk_usage),
        "Proxy" => query(Read, "route ls").narrowed(filters::proxy),
        "CheckPorts" => query(Operate, "check ports").filtered(filters::port_owners),
        "Memory" => change(Admin, "node set").about(demands::memory),
        "Record" => change(Admin, "engine record"),
        "VolumeSend" => change(Admin, "volume export"),
        "VolumeReceive" => change(Admin, "volume import"),
        "ListTrash" => query(Read, "trash ls")
            .about(demands::unchanged)
            .checked(Check::Trash)
            .filtered(filters::trash),
        "RestoreTrash" => change(Deploy, "trash restore")
            .about(demands::trash)
            .checked(Check::Undeletion),
        "PurgeTrash" => change(Deploy, "trash purge")
            .about(demands::trash)
            .checked(Check::Trash),
        "ReadHostFile" | "ListHostFiles" | "HostPathWritten" => change(Admin, "read host files"),
        "Steer" | "Work" => change(Admin, "order work"),
        _ => return None,
    })
}

fn of_other_services(service: &str, method: &str) -> Option<Rule> {
    Some(match (service, method) {
        ("control.v1.Monitor", "Findings") => query(Read, "status").narrowed(filters::findings),
        ("control.v1.Monitor", "Outlook") => query(Read, "status").narrowed(filters::outlook),
        ("control.v1.Monitor", "Problems") => query(Read, "status").narrowed(filters::problems),
        ("control.v1.Monitor", "Routes") => query(Read, "route ls").narrowed(filters::routes),
        ("control.v1.Monitor", "AwaitCopies") => {
            query(Deploy, "await image copies").about(field!(control::AwaitCopiesRequest, stack))
        }
        ("control.v1.Monitor", "TestReceiver") => change(Admin, "notify test"),

        ("control.v1.Jobs", "ListJobs") => {
            query(Read, "list jobs").narrowed_by(State::visible_targets, filters::jobs)
        }
        ("control.v1.Jobs", "FollowRun") => query(Operate, "job run").about(demands::follow_run),
        ("control.v1.Jobs", "Call") => change(Admin, "")
            .about(demands::jobs_call)
            .checked(Check::JobsCall)
            .filtered(filters::catalog),

        ("sources.v1.Sources", "List") => {
            query(Read, "list sources").narrowed_by(State::visible_previews, filters::sources)
        }
        ("sources.v1.Sources", "Sync") => change(Operate, "git sync")
            .about(demands::sync)
            .filtered(filters::source),
        ("sources.v1.Sources", "Change") => change(Admin, "")
            .about(demands::source)
            .checked(Check::Source),
        ("sources.v1.Sources", "Plan") => query(Admin, "git plan"),
        ("sources.v1.Sources", "Announce") => query(Admin, "git webhook"),

        ("membership.v1.Membership", "Describe" | "Diagnose") => query(Read, "doctor"),
        ("membership.v1.Membership", "CheckHost") => query(Deploy, "check host")
            .about(demands::unchanged)
            .checked(Check::Host)
            .probe(),
        ("membership.v1.Membership", "EngineLog") => query(Admin, "engine logs"),
        ("membership.v1.Membership", "Create") => change(Admin, "cluster init"),
        ("membership.v1.Membership", "Join") => change(Admin, "join"),
        ("membership.v1.Membership", "Leave") => change(Admin, "leave"),
        ("managers.v1.Recovery", "Backup") => change(Admin, "cluster backup"),
        ("managers.v1.Recovery", "Restore") => change(Admin, "cluster restore"),
        ("managers.v1.Recovery", "Recover") => change(Admin, "cluster recover"),

        // The service itself limits these to the caller's own entries.
        ("access.v1.Access", "Identify" | "SignIn") => query(Read, "sign in").probe(),
        ("access.v1.Access", "PrepareStack") => {
            query(Deploy, "prepare stack").about(demands::prepare_stack)
        }
        ("access.v1.Access", "ListUsers" | "ListStacks") => query(Read, "access ls"),
        ("access.v1.Access", "ReadLog") => query(Read, "access log"),
        ("access.v1.Access", "SignOut") => query(Read, "sign out"),
        ("access.v1.Access", "CreateLink") => change(Read, "ui login").about(demands::link),
        ("access.v1.Access", "Change") => change(Admin, "").about(demands::access),
        _ => return None,
    })
}
