//! Creates a random request of each kind.

use cluster::compose_spec::manifest::ManualCommand;
use cluster::{
    ApplyStack, Availability, Candidate, CertificatesAction, ChangeKind, Commit, ContainerAction,
    DataAction, Definition, ManagersAction, MembershipAction, NetworkName, NetworkSpec, OneOff,
    ResourceAction, Retry, RevisionNote, RevisionOrigin, Role, RolloutPolicy, RolloutStep,
    RunAction, ServiceKey, ServiceSpec, SourceAction, SourceSettings, StackName, State,
    StopOptions, StoredFile, Suspension, Timestamp, Token, VolumeName, VolumeSpec,
};

use super::{FOLLOWED, Kind, MANUAL, SOURCE, SPARE_HOST, spec};
use crate::rng::Rng;
use crate::sessions::description;
use crate::world::node_of;

/// A deadline that some rollouts miss.
const POLICY: RolloutPolicy = RolloutPolicy {
    timeout_ms: 4_000,
    rolls_back: true,
};

/// A user, who sees the state of some manager.
pub(super) struct Requests<'a> {
    pub(super) rng: &'a mut Rng,
    pub(super) state: &'a State,
    pub(super) now: Timestamp,
}

impl Requests<'_> {
    /// Returns a request of this kind, if the state has an object for it.
    pub(super) fn create(&mut self, kind: Kind) -> Option<ChangeKind> {
        use ChangeKind::{Managers, Membership, SetResource};
        use ResourceAction::GrantDockerApi;
        let stack = StackName(self.rng.choose(&[MANUAL, FOLLOWED]).to_owned());
        let (node, spare) = (node_of(self.rng.index(SPARE_HOST)), node_of(SPARE_HOST));
        let (volume, network) = (VolumeName("extra".into()), NetworkName("extra".into()));
        let key = "config/extra".to_owned();
        Some(match kind {
            Kind::Up => self.up(&stack),
            Kind::Rollback => self.rollback(&stack)?,
            Kind::Down => down(stack, self.rng.percent(30)),
            Kind::CreateOneOff => self.one_off(&stack),
            Kind::ReleaseOneOff => ChangeKind::ReleaseOneOff {
                service: self.service(|spec| spec.one_off.is_some())?,
            },
            Kind::SetRun => ChangeKind::SetRun {
                services: vec![self.service(|_| true)?],
                action: self.run_action(),
            },
            Kind::SetReplicaRun => ChangeKind::SetReplicaRun {
                replicas: [(self.service(|spec| spec.one_off.is_none())?, 1)].into(),
                action: self.run_action(),
            },
            Kind::Scale => ChangeKind::Scale {
                replicas: [(ServiceKey::new(&stack, "web"), self.rng.range(0, 5) as u32)].into(),
            },
            Kind::Autoscale => self.autoscale()?,
            Kind::FailRollout => self.fail_rollout(stack)?,
            Kind::CreateNetwork => SetResource(create_network(network)),
            Kind::RemoveNetwork => SetResource(ResourceAction::RemoveNetwork(network)),
            Kind::CreateVolume => SetResource(create_volume(volume)),
            Kind::RemoveVolume => SetResource(ResourceAction::RemoveVolume(volume)),
            Kind::CreateFile | Kind::UpdateFile => SetResource(self.put_file(kind, key)),
            Kind::RemoveFile => SetResource(ResourceAction::RemoveFile(key)),
            Kind::Data => SetResource(ResourceAction::Data(self.add_data(volume, node))),
            Kind::Container => SetResource(self.container()),
            Kind::ConnectTask => SetResource(self.connect_task(network)?),
            Kind::GrantDockerApi => SetResource(GrantDockerApi(self.service(|_| true)?, false)),
            Kind::Access => super::access::request(self.rng)?,
            Kind::Trust => SetResource(self.trust()),
            Kind::Routes => SetResource(self.routes()),
            Kind::Jobs => SetResource(crate::jobs::toggle_target(self.state)),
            Kind::Follow => follow(),
            Kind::Rename => self.on_source(SourceAction::Rename(format!("in-{node}")))?,
            Kind::Unfollow => self.on_source(SourceAction::Unfollow)?,
            Kind::Suspend => self.suspend()?,
            Kind::Resume => self.on_source(SourceAction::Resume(None))?,
            Kind::Retry => self.retry()?,
            Kind::Permit => self.permit()?,
            Kind::Read => self.push()?,
            Kind::Reject => self.reject()?,
            Kind::Previews => self.previews()?,
            Kind::AddToken => Membership(self.token()),
            Kind::RevokeToken => Membership(MembershipAction::RevokeToken(None)),
            Kind::Admit | Kind::Import => Membership(self.join()),
            Kind::RemoveNode => Membership(spare_step(kind)),
            Kind::SetNode => Membership(activate(node)),
            Kind::Drain => Membership(MembershipAction::Drain { node, all: false }),
            Kind::MoveTasks => Membership(self.move_task(node)?),
            Kind::NodeDown => self.node_down([node, spare])?,
            Kind::SetEncrypted => Membership(MembershipAction::SetEncrypted(self.rng.percent(30))),
            Kind::SetNodeTimeout => Managers(self.set_node_timeout()),
            Kind::AcceptVoters => Managers(ManagersAction::AcceptVoters),
            Kind::SetElection => Managers(ManagersAction::SetElection(self.rng.range(900, 1_200))),
            Kind::Certificates => Managers(ManagersAction::Certificates(
                CertificatesAction::SetLife(self.rng.range(1, 9) * 86_400_000),
            )),
            Kind::Prune => self.cause_prune()?,
            // The sync sends the first two, and faults cause the others.
            Kind::Sync | Kind::EndSuspensions | Kind::SetRole | Kind::Renumber => return None,
        })
    }

    /// Some of these timeouts are too low.
    fn set_node_timeout(&mut self) -> ManagersAction {
        ManagersAction::SetNodeTimeout(cluster::NodeTimeout(self.rng.range(1_000, 30_000)))
    }

    fn choose<T>(&mut self, values: impl Iterator<Item = T>) -> Option<T> {
        let values = Vec::from_iter(values);
        let index = self.rng.index(values.len().max(1));
        values.into_iter().nth(index)
    }

    fn service(&mut self, is_wanted: fn(&ServiceSpec) -> bool) -> Option<ServiceKey> {
        let services = self.state.services();
        self.choose(services.filter_map(|(key, service)| is_wanted(&service.spec).then_some(key)))
    }

    fn up(&mut self, stack: &StackName) -> ChangeKind {
        ChangeKind::ApplyStack(Box::new(ApplyStack {
            rollout: self.rng.percent(50).then_some(POLICY),
            remove_orphans: self.rng.percent(50),
            ..ApplyStack::new(spec(stack, self.rng.next()))
        }))
    }

    /// Acts as `orc rollback` with any revision.
    fn rollback(&mut self, stack: &StackName) -> Option<ChangeKind> {
        let history = self.state.history(stack, self.now)?;
        let note = RevisionNote {
            origin: RevisionOrigin::Rollback,
            ..RevisionNote::default()
        };
        let mut request = history.restore(stack, self.choose(history.revisions.iter())?, note);
        if let Some(view) = self.state.stack_view(stack, &Default::default()) {
            view.keep_manual_changes(&mut request);
        }
        Some(ChangeKind::ApplyStack(Box::new(request)))
    }

    fn one_off(&mut self, stack: &StackName) -> ChangeKind {
        ChangeKind::CreateOneOff {
            service: ServiceKey::new(stack, &format!("run-{}", self.rng.index(3))),
            spec: one_off_spec(stack, self.rng.percent(50), false),
            held: self.rng.percent(30),
        }
    }

    fn container(&mut self) -> ResourceAction {
        let action = match self.rng.percent(50) {
            true => ContainerAction::Rename(format!("name-{}", self.rng.index(3))),
            false => {
                let mut spec = one_off_spec(&StackName(MANUAL.to_owned()), false, true);
                spec.networks.clear();
                // With these labels, the next `up` of the stack replaces the container.
                for (label, value) in [
                    ("project", MANUAL),
                    ("service", "web"),
                    ("config-hash", "0"),
                ] {
                    let label = format!("com.docker.compose.{label}");
                    spec.compose.labels.insert(label, value.to_owned());
                }
                let volumes = Vec::new();
                ContainerAction::Create { spec, volumes }
            }
        };
        ResourceAction::Container("alone".to_owned(), action)
    }

    fn connect_task(&mut self, network: NetworkName) -> Option<ResourceAction> {
        let key = self.service(|spec| spec.one_off.is_none())?;
        let task = self.state.tasks_of(&key).next()?;
        let is_connected = task.spec.networks.contains_key(&network);
        Some(ResourceAction::ConnectTask {
            task: task.id,
            network,
            attachment: (!is_connected).then(Box::default),
        })
    }

    fn run_action(&mut self) -> RunAction {
        let options = StopOptions::default();
        match self.rng.index(6) {
            0 | 1 => RunAction::Start,
            2 => RunAction::Stop(options),
            3 => RunAction::Restart(options),
            4 => RunAction::RestartNoDeps(options),
            _ => RunAction::Remove(options),
        }
    }

    fn trust(&mut self) -> ResourceAction {
        let (key, image) = (self.rng.range(0, 2).to_string(), "sha256:0".to_owned());
        let action = match self.rng.range(0, 4) {
            0 => cluster::TrustAction::Remove(Some(key)),
            1 => cluster::TrustAction::Signed { key, image },
            _ => cluster::TrustAction::Add(key),
        };
        ResourceAction::Trust("docker.io".to_owned(), action)
    }

    /// The access log is part of the proxy's orders, so the change reaches every node.
    fn routes(&mut self) -> ResourceAction {
        let mut settings = self.state.routing.settings.clone();
        settings.access_log = !settings.access_log;
        ResourceAction::Routes(Box::new(cluster::routes::Action::Set(settings)))
    }

    fn autoscale(&mut self) -> Option<ChangeKind> {
        let service = self.service(|spec| spec.autoscale().is_some())?;
        Some(ChangeKind::Autoscale {
            from: self.state.service(&service)?.replicas,
            to: self.rng.range(1, 4) as u32,
            service,
        })
    }

    fn fail_rollout(&mut self, stack: StackName) -> Option<ChangeKind> {
        let history = self.state.histories.get(&stack)?;
        Some(ChangeKind::FailRollout {
            revision: history.newest()?.number,
            step: match history.guard()?.failure {
                None => RolloutStep::Fail("chance".to_owned()),
                Some(_) => RolloutStep::End { output: None },
            },
            stack,
        })
    }

    fn add_data(&mut self, volume: VolumeName, node: cluster::NodeId) -> DataAction {
        if self.rng.percent(50) {
            return DataAction::Add(volume, node);
        }
        DataAction::Undelete(cluster::Undeleted {
            replaces: self.state.volumes.get(&volume).and_then(|known| known.node),
            stack: StackName::standalone(),
            labels: Default::default(),
            volume,
            node,
        })
    }

    fn put_file(&mut self, kind: Kind, key: String) -> ResourceAction {
        let file = StoredFile {
            digest: self.rng.next().to_string(),
            size: 0,
            created_at: self.now,
        };
        let author = String::new();
        match kind {
            Kind::CreateFile => ResourceAction::CreateFile { key, file },
            _ => ResourceAction::UpdateFile { key, file, author },
        }
    }

    fn on_source(&self, action: SourceAction) -> Option<ChangeKind> {
        Some(ChangeKind::SetSource {
            name: self.state.sources.keys().next()?.clone(),
            action: Box::new(action),
        })
    }

    fn suspend(&mut self) -> Option<ChangeKind> {
        let suspension = Suspension {
            until: Some(self.now.plus_ms(self.rng.range(0, 6_000))),
            ..Suspension::default()
        };
        let stack = self.rng.percent(50).then(|| StackName(FOLLOWED.to_owned()));
        self.on_source(SourceAction::Suspend(stack, suspension))
    }

    fn permit(&self) -> Option<ChangeKind> {
        let permits = ["network:extra".parse().ok()?].into();
        self.on_source(SourceAction::Permit(permits, true))
    }

    fn retry(&self) -> Option<ChangeKind> {
        self.on_source(SourceAction::Retry(Retry {
            prune: true,
            ..Retry::default()
        }))
    }

    /// The sync prunes a stack after a commit has dropped it, and a user has confirmed that. Returns the next of these steps.
    fn cause_prune(&self) -> Option<ChangeKind> {
        let mut stacks = self.state.sources.values().next()?.stacks.values();
        match stacks.next()?.removal {
            None => read(self.state, None),
            Some(_) => self.retry(),
        }
    }

    /// Reads a commit, which may lack the stack.
    fn push(&mut self) -> Option<ChangeKind> {
        let commands = [ManualCommand::Scale, ManualCommand::Stop].into_iter();
        let definition = Definition {
            inputs: self.rng.next().to_string(),
            policy: POLICY,
            allow_manual: commands.filter(|_| self.rng.percent(30)).collect(),
            ..Definition::default()
        };
        read(self.state, self.rng.percent(80).then_some(definition))
    }

    /// The source has no rule, so this starts no preview. The test in `previews` does that.
    fn previews(&mut self) -> Option<ChangeKind> {
        let version = self.state.sources.values().next()?.version;
        let commits = [("topic".to_owned(), self.rng.next().to_string())].into();
        self.on_source(SourceAction::Branches {
            version,
            commits,
            at: self.now,
        })
    }

    fn reject(&self) -> Option<ChangeKind> {
        let (stack, followed) = self.state.sources.values().next()?.stacks.iter().next()?;
        self.on_source(SourceAction::Reject {
            stack: stack.clone(),
            inputs: followed.definition.inputs.clone(),
            reason: "chance".to_owned(),
        })
    }

    fn token(&mut self) -> MembershipAction {
        let token = Token {
            role: Role::Worker,
            secret_hash: "secret".to_owned(),
            created_at: self.now,
            expires_at: self.now.plus_ms(600_000),
            uses: 2,
        };
        let id = "token".to_owned();
        let labels = [("zone".to_owned(), "a".to_owned())].into();
        match self.rng.percent(50) {
            true => MembershipAction::AddToken { id, token },
            false => MembershipAction::AddLabelledToken { id, token, labels },
        }
    }

    /// Returns the next step with which the spare node joins.
    fn join(&mut self) -> MembershipAction {
        let spare = self.state.nodes.get(&node_of(SPARE_HOST));
        let mut tokens = self.state.cluster.iter().flat_map(|all| &all.tokens);
        match spare.is_some_and(|node| node.member.can_import) {
            true => spare_step(Kind::Import),
            false if tokens.any(|(_, token)| token.uses > 0) => spare_step(Kind::Admit),
            false => self.token(),
        }
    }

    fn move_task(&mut self, to: cluster::NodeId) -> Option<MembershipAction> {
        let task = *self.choose(self.state.tasks.keys())?;
        Some(MembershipAction::MoveTasks(vec![(task, Some(to))]))
    }

    fn node_down(&mut self, nodes: [cluster::NodeId; 2]) -> Option<ChangeKind> {
        let node = self.rng.choose(&nodes);
        let version = self.state.nodes.get(&node)?.version;
        Some(ChangeKind::NodeDown { node, version })
    }
}

pub(super) fn down(stack: StackName, volumes: bool) -> ChangeKind {
    ChangeKind::RemoveStack {
        stack,
        volumes,
        only: None,
        stop_options: StopOptions::default(),
    }
}

pub(super) fn follow() -> ChangeKind {
    ChangeKind::SetSource {
        name: SOURCE.to_owned(),
        action: Box::new(SourceAction::Follow(SourceSettings {
            adopt: true,
            ..SourceSettings::default()
        })),
    }
}

/// Reads a commit with this definition of the followed stack.
pub(super) fn read(state: &State, definition: Option<Definition>) -> Option<ChangeKind> {
    let (name, source) = state.sources.iter().next()?;
    let commit = Commit {
        id: String::from_iter(definition.iter().map(|found| found.inputs.as_str())),
        ..Commit::default()
    };
    let stacks = definition.map(|definition| (StackName(FOLLOWED.to_owned()), definition));
    Some(ChangeKind::SetSource {
        name: name.clone(),
        action: Box::new(source.read(commit, Ok((stacks.into_iter().collect(), true)))),
    })
}

fn one_off_spec(stack: &StackName, auto_remove: bool, is_standalone: bool) -> Box<ServiceSpec> {
    let mut spec = (*spec(stack, super::GOOD).services["web"]).clone();
    spec.compose.restart = None;
    spec.one_off = Some(OneOff {
        service: "web".to_owned(),
        auto_remove,
        standalone: is_standalone.then(Box::default),
    });
    Box::new(spec)
}

fn create_network(name: NetworkName) -> ResourceAction {
    let compose = Default::default();
    ResourceAction::CreateNetwork(Box::new(NetworkSpec { name, compose }))
}

fn create_volume(name: VolumeName) -> ResourceAction {
    let compose = Default::default();
    ResourceAction::CreateVolume(Box::new(VolumeSpec { name, compose }))
}

fn activate(node: cluster::NodeId) -> MembershipAction {
    MembershipAction::SetNode {
        node,
        labels: Default::default(),
        resources: Default::default(),
        availability: Some(Availability::Active),
    }
}

/// Lets the spare node join, bring its stacks, or leave.
fn spare_step(kind: Kind) -> MembershipAction {
    let (node, import) = (node_of(SPARE_HOST), Box::default());
    match kind {
        Kind::Admit => MembershipAction::Admit(Box::new(Candidate {
            secret_hash: "secret".to_owned(),
            node,
            name: "spare".to_owned(),
            key: String::new(),
            labels: Default::default(),
            resources: Default::default(),
            description: description(SPARE_HOST, false),
            import,
        })),
        Kind::Import => MembershipAction::Import { node, import },
        _ => MembershipAction::RemoveNode {
            node,
            lose_volumes: true,
            force: true,
            leaving: false,
        },
    }
}
