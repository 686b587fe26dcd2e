//! Prepares the start of a container: its image, files, volumes and network, then the container
//! itself.

use ::core::net::IpAddr;
use cluster::{Phase, Problem, Task, VolumeName};
use images::volume::VolumeDevice;

use super::record::Origin;
use super::{Container, LocalTask, NetnsState, Pending, Step, Todo};
use crate::core::action::{Action, ActionId};
use crate::core::context::TaskContext;
use crate::core::shared::{RetryState, Shared};
use crate::core::translate::{self, Devices, Parts, Volumes};
use crate::limits::SLOW_ACTION_MS;

/// The number of the first update of names and ports.
const FIRST: u64 = 1;

impl LocalTask {
    /// Does the same as [`LocalTask::prepare`], and checks the volumes once more, because the start is about to follow.
    pub(crate) fn prepare_start(&mut self, context: &TaskContext<'_>) -> Todo {
        if let Some(task) = self
            .task
            .clone()
            .filter(|_| self.container != Container::Absent)
        {
            self.confirm_volumes(&task, context)?;
            self.wait_for_named_volumes(context)?;
            self.check_data(&task, context)?;
            self.check_other_servers(&task)?;
        }
        self.prepare(context)
    }

    /// Completes everything that must exist before the container starts.
    pub(crate) fn prepare(&mut self, context: &TaskContext<'_>) -> Todo {
        let Some(task) = self.task.clone() else {
            return Ok(());
        };
        if self.container == Container::Absent {
            self.report.phase = self.report.phase.max(Phase::Preparing);
            self.prepare_inputs(&task, context)?;
        }
        // The old container still uses the addresses of its successor.
        let successor = task.is_successor();
        if successor {
            self.prepare_network(&task, context)?;
        } else {
            self.set_up_network(context)?;
        }
        if self.container == Container::Absent {
            return self.create(&task, context);
        }
        self.refresh_shared(context);
        self.refresh(&task, context)?;
        if successor {
            self.check(task.generation)?;
            let update = &mut self.preparation.reservation_update;
            if context.applied_update < *update.get_or_insert(context.next_update) {
                return Err(Pending::Endpoints);
            }
        }
        self.report.phase = self.report.phase.max(Phase::Prepared);
        Ok(())
    }

    /// Checks that the start for a generation will find everything that it needs.
    pub(crate) fn check(&self, generation: u64) -> Todo {
        if self.preparation.checked_generation >= generation {
            return Ok(());
        }
        let has_final_mounts = self.task.as_ref().is_some_and(|task| {
            let compose = &task.spec.compose;
            compose.depends_on.is_empty()
                && compose.pre_start.is_empty()
                && translate::checkouts(task).is_empty()
        });
        Step::Check.with(Action::Check(self.id, has_final_mounts))
    }

    /// Prepares everything that the task's interfaces need, without creating them.
    fn prepare_network(&mut self, task: &Task, context: &TaskContext<'_>) -> Todo {
        if task.endpoints.is_empty() && !translate::is_isolated(task) {
            return Ok(());
        }
        if matches!(self.netns, NetnsState::Absent | NetnsState::Left) {
            return create_netns(task);
        }
        let endpoints = translate::endpoints(task);
        self.or_permanent_failure(endpoints)?;
        self.wait_for(
            translate::networks(task)
                .iter()
                .map(|name| context.networks.get(name)),
        )
    }

    /// Keeps the content of a secret or config for the next start.
    pub(super) fn fetched(&mut self, digest: String, content: Vec<u8>) {
        let is_secret = self.task.iter().any(|task| task.spec.is_secret(&digest));
        let text = str::from_utf8(&content).ok().map(str::to_owned);
        let secrets = &mut self.preparation.secrets;
        let text = text.filter(|text| {
            is_secret && text.len() <= crate::limits::MASKED_SECRET_BYTES && !secrets.contains(text)
        });
        secrets.extend(text);
        self.preparation.blobs.insert(digest, content);
    }

    /// Prepares the image, the contents of files, and the volumes.
    fn prepare_inputs(&mut self, task: &Task, context: &TaskContext<'_>) -> Todo {
        let Some((image, config)) = self.preparation.image.clone() else {
            return Step::Pull.with(self.pull(task, None, context)?);
        };
        if self.origin.is_none() {
            let origin = translate::origin(task, &image, &config);
            let origin = self.or_permanent_failure(origin)?;
            self.starts.record.generation = origin.generation;
            self.starts.generation = origin.generation;
            self.origin = Some(origin);
        }
        let mut mounted = translate::mounted_images(task);
        if let Some(reference) =
            mounted.find(|reference| !self.preparation.mounted_images.contains_key(*reference))
        {
            let pull = self.pull(task, Some(reference), context)?;
            return Step::PullMounted(reference.to_owned()).with(pull);
        }
        self.fetch(task)?;
        self.confirm_volumes(task, context)?;
        self.prepare_volumes(task, context)
    }

    /// Returns the action that provides the task's own image, or the one that a hook or mount names.
    pub(super) fn pull(
        &mut self,
        task: &Task,
        other: Option<&str>,
        context: &TaskContext<'_>,
    ) -> Result<Action, Pending> {
        let (reference, policy) = self.or_permanent_failure(translate::image_of(task, other))?;
        Ok(Action::PullImage {
            stack: task.service.stack.clone().into(),
            // Without an id, this node may have an older image of that name.
            takes_newest: other == Some(&reference) && task.spec.brought_by().is_none(),
            signed_as: context.signed(other.or(task.spec.compose.image.as_deref())),
            reference,
            policy,
        })
    }

    fn fetch(&mut self, task: &Task) -> Todo {
        let missing = task
            .spec
            .files
            .iter()
            .find(|file| !self.preparation.blobs.contains_key(&file.digest));
        match missing.map(|file| file.digest.clone()) {
            None => Ok(()),
            Some(digest) => Step::Fetch(digest.clone()).with(Action::FetchBlob { digest }),
        }
    }

    /// Creates the network namespace, its interfaces and its DNS server. These actions can be
    /// repeated, so the result of an earlier run of the agent is simply completed.
    pub(crate) fn set_up_network(&mut self, context: &TaskContext<'_>) -> Todo {
        let Some(task) = &self.task else {
            return Ok(());
        };
        let isolated = translate::is_isolated(task);
        if task.endpoints.is_empty() && !isolated && !matches!(self.netns, NetnsState::Made(_)) {
            return Ok(());
        }
        match &self.netns {
            NetnsState::Absent | NetnsState::Left => create_netns(task),
            NetnsState::Made(_) if isolated && task.spec.standalone().is_none() => Ok(()),
            NetnsState::Made(_) => {
                let networks = translate::networks(task);
                let endpoints = translate::endpoints(task);
                let endpoints = self.or_permanent_failure(endpoints)?;
                self.wait_for(networks.iter().map(|name| context.networks.get(name)))?;
                Step::Attach.with(Action::Attach(self.id, endpoints))
            }
            // Without names, the DNS server would deny that they exist.
            NetnsState::Attached(_) if context.next_update == FIRST => Err(Pending::Endpoints),
            NetnsState::Attached(_) => Step::Dns.with(Action::ServeDns {
                task: self.id,
                is_running: matches!(self.container, Container::Running { .. }),
            }),
            NetnsState::Served(_) => Ok(()),
        }
    }

    fn create(&mut self, task: &Task, context: &TaskContext<'_>) -> Todo {
        let (Some((_, config)), Some(origin)) = (&self.preparation.image, &self.origin) else {
            return Err(Pending::Resources);
        };
        let volumes = self.all_volumes(context);
        let devices = devices(origin, context);
        let parts = Parts {
            image: config,
            netns: match &self.netns {
                NetnsState::Made(path) | NetnsState::Attached(path) | NetnsState::Served(path) => {
                    Some(path)
                }
                NetnsState::Absent | NetnsState::Left => None,
            },
            volumes: &volumes,
            devices: &devices,
            images: &self.preparation.mounted_images,
            blobs: &self.preparation.blobs,
            gateway: gateway(task, context),
        };
        let config = translate::container(task, origin, parts);
        let config = self.or_permanent_failure(config)?;
        let config = self
            .join_owners(config, context)
            .ok_or(Pending::OtherTask)?;
        self.preparation.stale_from = None;
        self.preparation.config = Some(Box::new(runtime::ContainerConfig {
            files: Vec::new(),
            ..config.clone()
        }));
        Step::Create.with(Action::CreateContainer(Box::new(config)))
    }

    /// Updates the injected files of a container. They may have changed, or were lost in a reboot.
    fn refresh(&mut self, task: &Task, context: &TaskContext<'_>) -> Todo {
        let is_stale = self
            .preparation
            .stale_from
            .is_some_and(|from| from <= task.generation);
        // The addresses in a recreated network are part of these files.
        let is_reconnecting = task.lacks_interface()
            && task.spec.compose.network_mode.is_none()
            && task.spec.standalone().is_none()
            && !task.is_successor();
        let config = self
            .preparation
            .config
            .as_ref()
            .filter(|_| is_stale && !is_reconnecting);
        let Some(mut config) = config.cloned() else {
            return Ok(());
        };
        self.fetch(task)?;
        let files = translate::files(task, &self.preparation.blobs, gateway(task, context));
        config.files = self.or_permanent_failure(files)?;
        if task.spec.standalone().is_some() {
            // Its limits may have changed since it was found.
            config.resources =
                self.or_permanent_failure(translate::resources(&task.spec.compose))?;
        }
        Step::Refresh.with(Action::CreateContainer(config))
    }

    fn all_volumes(&self, context: &TaskContext<'_>) -> Volumes {
        let mut all = self.preparation.own_volumes.clone();
        for name in self.origin.iter().flat_map(|origin| &origin.volumes) {
            if let Some(path) = context.volumes.get(name).and_then(Shared::ready) {
                all.insert(name.0.clone(), path.clone());
            }
        }
        all
    }

    /// Waits until all of these are ready, and notes the first problem.
    pub(super) fn wait_for<'s, T: 's>(
        &mut self,
        objects: impl Iterator<Item = Option<&'s Shared<T>>>,
    ) -> Todo {
        let mut ready = true;
        for object in objects {
            if object.and_then(Shared::ready).is_none() {
                ready = false;
                let earlier = self.report.blocked.take();
                self.report.blocked = earlier.or_else(|| object.and_then(Shared::problem));
            }
        }
        ready.then_some(()).ok_or(Pending::Resources)
    }

    /// Notes an error that only a new spec can fix.
    pub(crate) fn or_permanent_failure<T>(
        &mut self,
        result: Result<T, String>,
    ) -> Result<T, Pending> {
        result.map_err(|message| {
            self.lane.retry = Some(RetryState::permanent(message));
            Pending::NewSpec
        })
    }

    /// Notes that the action takes unusually long.
    pub(crate) fn mark_slow(&mut self, id: ActionId) {
        self.lane.is_slow |= matches!(self.lane.in_progress, Some((own, _)) if own == id);
    }

    /// Reports a step that should take moments but does not end. The usual cause is a mounted file
    /// system that does not respond (NFS, FUSE).
    pub(crate) fn note_slowness(&mut self) {
        let operation = match &self.lane.in_progress {
            Some((_, Step::Create | Step::Refresh | Step::Check | Step::CheckData))
                if self.lane.is_slow =>
            {
                "creating"
            }
            Some((_, Step::Start)) if self.lane.is_slow => "starting",
            _ => return,
        };
        let seconds = SLOW_ACTION_MS / 1000;
        let mut message = format!(
            "{operation} the container has taken over {seconds} s; a mounted file system may be unresponsive"
        );
        let mounts = self.task.iter().flat_map(|task| &task.spec.compose.volumes);
        let sources = Vec::from_iter(mounts.filter_map(|mount| mount.source.as_deref()));
        if !sources.is_empty() {
            message += &format!(": check `{}`", sources.join("`, `"));
        }
        self.report.blocked = Some(Problem {
            message,
            retry_at: None,
        });
    }
}

fn create_netns(task: &Task) -> Todo {
    // Creating the container reports the error.
    let users = translate::user_namespace(task).unwrap_or_default();
    Step::Netns.with(Action::CreateNetns(
        task.id,
        translate::hostname(task),
        users,
    ))
}

/// Returns the devices that are mounted as the container's named volumes.
fn devices(origin: &Origin, context: &TaskContext<'_>) -> Devices {
    let assigned = context.assigned.map(|assigned| &assigned.volumes);
    let device = |name: &VolumeName| {
        // Specs with invalid options are refused.
        let cluster::VolumeDevice {
            kind,
            source,
            options,
        } = assigned?.get(name)?.spec.device().ok().flatten()?;
        Some((
            name.0.clone(),
            VolumeDevice {
                kind,
                source,
                options,
            },
        ))
    };
    origin.volumes.iter().filter_map(device).collect()
}

/// Returns the host's address in the task's first network that has one. On a LAN, the gateway is another machine.
fn gateway(task: &Task, context: &TaskContext<'_>) -> Option<IpAddr> {
    let assigned = &context.assigned?.networks;
    let endpoints = task.endpoints.iter();
    let mut networks = endpoints.filter_map(|endpoint| assigned.get(&endpoint.network));
    let network = networks.find(|network| !network.spec.is_lan())?;
    network.gateways().next()
}
