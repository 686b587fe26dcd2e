//! Turns the messages of a response into those that a caller may see.

use std::sync::{Arc, LazyLock};

use cluster::access::{Caller, Rights, Role, Target, View, Visible};
use cluster::load::LoadView;
use cluster::problems::Problem;
use cluster::view::{ClusterView, Move, Outlook, Resources, Rules, StackView};
use cluster::{Conceal, History, SourceView, StackName, jobs, routes};
use prost::Message;
use prost::bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::Status;

use super::call::Call;
use super::demand::Demand;
use super::frames::decode;
use super::rules::ListVisible;
use super::{Guard, Memory};
use crate::convert::{WatchUpdate, from_json, to_json};
use crate::views::{pack, unpack};
use crate::{control, node, sources};

/// Returns the message for the audience, or `None` to drop it.
pub(super) type Filter = fn(&Audience, &Bytes) -> Filtered;
type Filtered = Result<Option<Bytes>, Status>;

/// See [`Caller::hash_key`].
static HASH_KEY: LazyLock<String> = LazyLock::new(|| {
    let bytes = host_ops::random::bytes::<32>();
    crate::hex::encode(&bytes.expect("Linux and macOS always provide random bytes"))
});

/// The receiver of a response.
pub(super) struct Audience {
    caller: Caller,
    demand: Demand,
    memory: Arc<Memory>,
    guard: Guard,
    filter: Option<Filter>,
    list_visible: Option<ListVisible>,
    /// Current for the message that is being filtered.
    visible: Visible,
}

impl Audience {
    pub(super) fn new(call: &Call, demand: &Demand) -> Self {
        let mut caller = call.caller.clone();
        caller.hash_key.clone_from(&HASH_KEY);
        Self {
            caller,
            demand: demand.clone(),
            memory: call.memory.clone(),
            guard: call.guard.clone(),
            filter: call
                .rule
                .filter
                .filter(|_| call.caller.rights != Rights::Full),
            list_visible: call
                .rule
                .visible
                .filter(|_| call.caller.limited().is_some()),
            visible: Visible::default(),
        }
    }

    pub(super) fn has_filter(&self) -> bool {
        self.filter.is_some()
    }

    pub(super) async fn filter(&mut self, message: Bytes) -> Filtered {
        if let Some(list) = self.list_visible {
            let caller = self.caller.clone();
            self.visible = self.guard.read(move |state| list(state, &caller)).await?;
        }
        self.filter
            .map_or(Ok(Some(message.clone())), |filter| filter(self, &message))
    }

    /// Removes the other stacks from a value. A read-only key sees all of them.
    fn narrow<T: View + Serialize + DeserializeOwned>(
        &self,
        json: &mut Vec<u8>,
    ) -> Result<(), Status> {
        match self.caller.limited() {
            Some(_) => edit_json(json, |value: &mut T| {
                value.narrow(&self.caller, &self.visible)
            }),
            None => Ok(()),
        }
    }

    /// Like [`edit`], for a response that a read-only key may have as it is.
    fn edit_if_limited<M: Message + Default>(
        &self,
        bytes: &Bytes,
        change: impl FnOnce(&mut M),
    ) -> Filtered {
        edit(bytes, |message| {
            if self.caller.limited().is_some() {
                change(message);
            }
            Ok(())
        })
    }
}

fn edit<M: Message + Default>(
    bytes: &Bytes,
    change: impl FnOnce(&mut M) -> Result<(), Status>,
) -> Filtered {
    let mut message = decode(bytes)?;
    change(&mut message)?;
    Ok(Some(message.encode_to_vec().into()))
}

fn edit_json<T: Serialize + DeserializeOwned>(
    json: &mut Vec<u8>,
    change: impl FnOnce(&mut T),
) -> Result<(), Status> {
    if !json.is_empty() {
        let mut value: T = from_json(json, "the response")?;
        change(&mut value);
        *json = to_json(&value);
    }
    Ok(())
}

/// Defines the filter for a response whose only content is one [`View`].
macro_rules! narrow {
    ($name:ident, $reply:ty, $field:ident, $view:ty) => {
        pub(super) fn $name(audience: &Audience, bytes: &Bytes) -> Filtered {
            edit(bytes, |reply: &mut $reply| {
                audience.narrow::<$view>(&mut reply.$field)
            })
        }
    };
}

narrow!(cluster, control::GetClusterReply, cluster_json, ClusterView);
narrow!(moves, control::PlanMovesReply, moves_json, Vec<Move>);
narrow!(outlook, control::OutlookReply, outlook_json, Outlook);
narrow!(
    problems,
    control::ProblemsReply,
    problems_json,
    Vec<Problem>
);
narrow!(
    routes,
    control::RoutesReply,
    overview_json,
    routes::Overview
);
narrow!(jobs, control::JobsAnswer, data, jobs::Overview);
narrow!(proxy, node::ProxyReply, status_json, routes::ProxyStatus);

pub(super) fn list(audience: &Audience, bytes: &Bytes) -> Filtered {
    edit(bytes, |reply: &mut control::ListReply| {
        for json in std::mem::take(&mut reply.stacks_json) {
            let mut view: StackView = unpack(&json)?;
            if audience.caller.gets(&view.name) {
                audience.caller.filter_stack(&mut view);
                reply.stacks_json.push(pack(&view));
            }
        }
        Ok(())
    })
}

pub(super) fn watch(audience: &Audience, bytes: &Bytes) -> Filtered {
    let (event, caller) = (decode::<control::WatchEvent>(bytes)?, &audience.caller);
    let version = cluster::Version(event.version);
    let mut update = WatchUpdate::from_event(event)?;
    let stack = match &mut update {
        WatchUpdate::Stack(view) => {
            caller.filter_stack(view);
            Some(&view.name)
        }
        WatchUpdate::Service { stack, view, .. } => {
            view.iter_mut()
                .for_each(|view| caller.filter_service(stack, view));
            Some(&*stack)
        }
        WatchUpdate::Task { stack, view, .. } => {
            view.iter_mut().for_each(|view| caller.filter_task(view));
            Some(&*stack)
        }
        WatchUpdate::StackGone(stack) => Some(&*stack),
        WatchUpdate::Objects(objects) => {
            caller.filter_objects(objects);
            None
        }
        WatchUpdate::Synced => None,
    };
    let is_shown = stack.is_none_or(|stack| caller.gets(stack));
    Ok(is_shown.then(|| update.to_event(version).encode_to_vec().into()))
}

pub(super) fn history(audience: &Audience, bytes: &Bytes) -> Filtered {
    let Target::Stack(stack) = &audience.demand.target else {
        return Ok(None);
    };
    edit(bytes, |reply: &mut control::GetHistoryReply| {
        edit_json(&mut reply.history_json, |history: &mut History| {
            audience.caller.filter_history(stack, history)
        })
    })
}

pub(super) fn resources(audience: &Audience, bytes: &Bytes) -> Filtered {
    edit(bytes, |reply: &mut control::ResourcesReply| {
        edit_json(&mut reply.resources_json, Resources::conceal)?;
        audience.narrow::<Resources>(&mut reply.resources_json)?;
        audience.narrow::<Rules>(&mut reply.rules_json)
    })
}

pub(super) fn plan(audience: &Audience, bytes: &Bytes) -> Filtered {
    audience.edit_if_limited(bytes, |reply: &mut control::ApplyStackReply| {
        audience.caller.scrub(&mut reply.plan);
        let mut json: serde_json::Value =
            serde_json::from_slice(&reply.plan_json).unwrap_or_default();
        if let Some(steps) = json.get_mut("steps").and_then(|steps| steps.as_array_mut()) {
            for step in steps {
                if let Some(serde_json::Value::String(cause)) = step.get_mut("cause") {
                    audience.caller.scrub(cause);
                }
            }
            reply.plan_json = to_json(&json);
        }
    })
}

pub(super) fn findings(audience: &Audience, bytes: &Bytes) -> Filtered {
    edit(bytes, |reply: &mut control::FindingsReply| {
        reply
            .deliveries
            .retain(|_, _| audience.caller.limited().is_none());
        audience.narrow::<LoadView>(&mut reply.load_json)
    })
}

/// Limits the repositories of a target to the caller's stacks. Other calls name their stack, so their answers pass.
pub(super) fn catalog(audience: &Audience, bytes: &Bytes) -> Filtered {
    match audience.demand.action == super::backups::CATALOG {
        true => edit(bytes, |reply: &mut control::JobsAnswer| {
            audience.narrow::<Vec<jobs::RepositoryName>>(&mut reply.data)
        }),
        false => Ok(Some(bytes.clone())),
    }
}

pub(super) fn sources(audience: &Audience, bytes: &Bytes) -> Filtered {
    edit(bytes, |reply: &mut sources::ListReply| {
        edit_json(&mut reply.sources_json, |views: &mut Vec<SourceView>| {
            views.retain_mut(|view| audience.caller.filter_source(view));
            for view in views {
                audience.visible.add_skipped_previews(view);
            }
        })
    })
}

pub(super) fn source(audience: &Audience, bytes: &Bytes) -> Filtered {
    edit(bytes, |reply: &mut sources::SyncReply| {
        let mut view: SourceView = from_json(&reply.source_json, "the source")?;
        if !audience.caller.filter_source(&mut view) {
            return Err(super::denied(
                audience
                    .caller
                    .lacks("a role on a stack of this source", "operate STACK"),
            ));
        }
        reply.source_json = to_json(&view);
        Ok(())
    })
}

pub(super) fn stats(audience: &Audience, bytes: &Bytes) -> Filtered {
    audience.edit_if_limited(bytes, |reply: &mut node::StatsReply| {
        let is_visible = |task: &str| {
            task.parse()
                .is_ok_and(|id| audience.visible.tasks.contains(&id))
        };
        reply.tasks.retain(|usage| is_visible(&usage.task));
    })
}

pub(super) fn recorded(audience: &Audience, bytes: &Bytes) -> Filtered {
    audience.edit_if_limited(bytes, |reply: &mut node::RecordedReply| {
        let is_visible = |stack: &str| audience.caller.sees(&StackName(stack.to_owned()));
        reply
            .series
            .retain(|series| series.service.is_empty() || is_visible(&series.stack));
    })
}

pub(super) fn disk_usage(audience: &Audience, bytes: &Bytes) -> Filtered {
    audience.edit_if_limited(bytes, |reply: &mut node::DiskUsageReply| {
        reply.data_disks.clear();
        reply
            .each_volume
            .retain(|name, _| audience.visible.volumes.contains(name));
    })
}

pub(super) fn trash(audience: &Audience, bytes: &Bytes) -> Filtered {
    audience.edit_if_limited(bytes, |reply: &mut node::TrashReply| {
        let is_visible = |stack: &str| audience.caller.sees(&StackName(stack.to_owned()));
        reply.entries.retain(|entry| is_visible(&entry.stack));
    })
}

pub(super) fn port_owners(audience: &Audience, bytes: &Bytes) -> Filtered {
    audience.edit_if_limited(bytes, |reply: &mut node::CheckPortsReply| {
        for owner in &mut reply.taken {
            (owner.pid, owner.command) = Default::default();
        }
    })
}

pub(super) fn pulls(audience: &Audience, bytes: &Bytes) -> Filtered {
    audience.edit_if_limited(bytes, |reply: &mut node::RunningPulls| {
        reply
            .pulls
            .retain(|pull| audience.visible.has_image(&pull.reference));
    })
}

pub(super) fn images(audience: &Audience, bytes: &Bytes) -> Filtered {
    let (caller, visible) = (&audience.caller, &audience.visible);
    // `up` looks up the images of its file before its stack has them.
    let asked = Some(&audience.demand.detail)
        .filter(|name| caller.can(Role::Deploy, None) && !visible.is_foreign_image(name));
    let asked = asked.map(|name| cluster::trust::repository(name));
    edit(bytes, |reply: &mut node::ImageListReply| {
        if caller.limited().is_some() {
            let is_shown = |name: &String| {
                visible.has_image(name) || asked == Some(cluster::trust::repository(name))
            };
            for image in &mut reply.images {
                image.references.retain(is_shown);
                image
                    .labels
                    .retain(|_| image.references.iter().any(|name| visible.has_image(name)));
            }
            reply
                .images
                .retain(|image| !image.references.is_empty() || visible.has_image(&image.id));
            reply
                .kept
                .retain(|id| reply.images.iter().any(|image| image.id == *id));
        }
        // The configuration of an image has its variables, and the arguments of its build.
        for image in &mut reply.images {
            let mut names = image.references.iter().chain([&image.id]);
            if !names.any(|name| visible.deploys_image(name)) {
                image.config_json.clear();
            }
        }
        Ok(())
    })
}

pub(super) fn remember_blob(audience: &Audience, bytes: &Bytes) -> Filtered {
    audience
        .memory
        .remember_upload(decode::<control::BlobReply>(bytes)?.digest);
    Ok(Some(bytes.clone()))
}

/// Lets a user deploy the result of their build even if another build takes its name first.
pub(super) fn remember_build(audience: &Audience, bytes: &Bytes) -> Filtered {
    let progress = decode::<node::BuildProgress>(bytes)?;
    if let Some(node::build_progress::Kind::Result(result)) = progress.kind {
        for name in audience.demand.detail.split(' ') {
            let built = super::images::built_as(name, &result.id);
            audience.memory.remember_upload(built);
        }
    }
    Ok(Some(bytes.clone()))
}

pub(super) fn remember_context(audience: &Audience, bytes: &Bytes) -> Filtered {
    audience
        .memory
        .remember_upload(decode::<node::OpenedContext>(bytes)?.directory);
    Ok(Some(bytes.clone()))
}
