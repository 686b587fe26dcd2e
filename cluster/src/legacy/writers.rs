//! Repeats the refusals of second database servers, because old logs have the refused requests.

use std::sync::Arc;

use compose_spec::Mount;

use super::renamed_server::RenamedServer;
use crate::stack::rules::run::{may_run, needs_container};
use crate::{
    ApplyStack, ChangeKind, ClusterVersion, ComposeLabels, FIRST_SLOT, Refusal, RevisionOrigin,
    Service, ServiceKey, ServiceSpec, State, Task, Templates, has_template,
};

impl State {
    /// Checks a request. A rollback passes, because it must be able to restore whatever ran before.
    pub(super) fn check_writers(&self, kind: &ChangeKind) -> Result<(), Refusal> {
        match kind {
            _ if self.predates(ClusterVersion::V0_3) => Ok(()),
            ChangeKind::ApplyStack(request) if request.note.origin != RevisionOrigin::Rollback => {
                request.sizes().try_for_each(|(name, spec, size)| {
                    self.check_replicas(name, spec, size)?;
                    let key = ServiceKey::new(&request.spec.name, name);
                    self.check_no_compose_server(&key, spec, |labels| !request.displaces(labels))?;
                    self.check_no_orphan_server(&key, spec, request)?;
                    if size > 0 && !request.no_start {
                        self.check_no_other_stack(&key, spec)?;
                    }
                    self.check_no_one_off(&key, spec)
                })
            }
            ChangeKind::Scale { replicas } => replicas.iter().try_for_each(|(key, size)| {
                let grown = self.service(key).filter(|old| old.replicas < *size);
                grown.map_or(Ok(()), |old| {
                    self.check_replicas(&key.service, &old.spec, *size)?;
                    self.check_no_compose_server(key, &old.spec, |labels| labels.is_one_off)?;
                    self.check_no_renamed_server(key, old)?;
                    self.check_no_other_stack(key, &old.spec)?;
                    self.check_no_one_off(key, &old.spec)
                })
            }),
            ChangeKind::SetRun { services, action } if needs_container(action) => {
                let mut started = services.iter();
                started.try_for_each(|key| self.check_start(key, services))
            }
            ChangeKind::SetReplicaRun { replicas, action } if needs_container(action) => replicas
                .iter()
                .try_for_each(|(key, _)| self.check_start(key, &[])),
            ChangeKind::CreateOneOff { service, spec, .. } => self.check_one_off(service, spec),
            _ => Ok(()),
        }
    }

    /// Returns the database mount of a spec. Earlier releases protected only the mounts that all replicas share.
    pub(super) fn protected_mount<'a>(&self, spec: &'a ServiceSpec) -> Option<&'a Mount> {
        spec.database_mount()
            .filter(|mount| !self.predates(ClusterVersion::V0_5) || spec.is_fixed_mount(mount))
    }

    /// Returns whether a container with this spec would use the database files of a task.
    pub(super) fn shares_database(
        &self,
        key: &ServiceKey,
        spec: &ServiceSpec,
        task: &Task,
    ) -> bool {
        let files = |spec: &ServiceSpec| Some(spec.describe_source(self.protected_mount(spec)?));
        let Some((wanted, used)) = files(spec).zip(files(&task.spec)) else {
            return false;
        };
        if !has_template(&wanted) {
            return wanted == used;
        }
        let last_slot = match spec.one_off {
            Some(_) => FIRST_SLOT,
            None => spec.replicas().max(task.slot),
        };
        let spec = &Arc::new(spec.clone());
        let place = self.nodes.get(&task.node).map(|node| (task.id, node));
        (FIRST_SLOT..=last_slot.min(crate::limits::REPLICAS)).any(|slot| {
            let mut expanded = wanted.clone();
            Templates {
                key,
                spec,
                slot,
                place,
            }
            .expand(&mut expanded);
            expanded == used
        })
    }

    fn check_replicas(&self, name: &str, spec: &ServiceSpec, count: u32) -> Result<(), Refusal> {
        match self.protected_mount(spec) {
            Some(_) => spec.check_writers(name, count),
            None => Ok(()),
        }
    }

    /// Checks the start of an existing container. The same request starts the containers in `together`.
    fn check_start(&self, key: &ServiceKey, together: &[ServiceKey]) -> Result<(), Refusal> {
        let Some(service) = self.service(key) else {
            return Ok(());
        };
        let spec = &*service.spec;
        let Some(labels) = spec.compose_labels() else {
            self.check_no_compose_server(key, spec, |_| true)?;
            self.check_no_renamed_server(key, service)?;
            self.check_no_other_stack(key, spec)?;
            return self.check_no_one_off(key, spec);
        };
        let rival = self
            .servers_of(&labels.service, spec, together)
            .find(|(other, _)| other != key);
        let renamed = || self.renamed_servers(&labels.service, spec).next();
        let rival = rival.map(|(_, name)| name);
        let rival = rival.or_else(|| Some(renamed()?.task.container_name()));
        match rival.filter(|_| self.is_server(&labels.service, spec)) {
            Some(name) => refuse_beside(&labels.service, spec, &name),
            None => Ok(()),
        }
    }

    /// Refuses to start a stored database that runs under another name. A file may declare both, as `up` allows.
    fn check_no_renamed_server(&self, key: &ServiceKey, service: &Service) -> Result<(), Refusal> {
        let mut servers = self.renamed_servers(key, &service.spec);
        let rival =
            servers.find(|other| !other.is_removing && (service.orphan || !other.is_declared));
        rival.map_or(Ok(()), |rival| {
            refuse_beside(key, &service.spec, &rival.task.container_name())
        })
    }

    fn check_no_other_stack(&self, key: &ServiceKey, spec: &ServiceSpec) -> Result<(), Refusal> {
        let Some(rival) = self.server_in_other_stack(key, spec) else {
            return Ok(());
        };
        let ServiceKey { stack, service } = &rival.service;
        let (flag, next) = match self.owner_of(stack) {
            Some((source, ..)) => (
                " --override",
                format!(", and then `orc git resume {source}`"),
            ),
            None => ("", String::new()),
        };
        let hint = format!(
            "stack `{stack}` runs a server on these files; give each stack its own volume or directory, or run `orc -p {stack} stop {service}{flag}` first{next}"
        );
        spec.refuse_second_server(&key.service, &hint)
    }

    /// Refuses to start a database while an orphan that the request keeps is running it under its former name.
    fn check_no_orphan_server(
        &self,
        key: &ServiceKey,
        spec: &ServiceSpec,
        request: &ApplyStack,
    ) -> Result<(), Refusal> {
        if request.remove_orphans || request.no_start || !request.knows_all_services() {
            return Ok(());
        }
        let is_orphan = |server: &RenamedServer<'_>| {
            !server.is_removing
                && !request.spec.services.contains_key(&server.service)
                && !request.declared_services.contains(&server.service)
        };
        let Some(orphan) = self.renamed_servers(key, spec).find(is_orphan) else {
            return Ok(());
        };
        let hint = format!(
            "service `{}` is no longer in the file, but still runs on these files; add `--remove-orphans` to remove it first",
            orphan.service
        );
        spec.refuse_second_server(&key.service, &hint)
    }

    /// Refuses to start a service's database while Docker Compose runs it in one of the selected containers.
    fn check_no_compose_server(
        &self,
        key: &ServiceKey,
        spec: &ServiceSpec,
        selects: impl Fn(&ComposeLabels) -> bool,
    ) -> Result<(), Refusal> {
        let is_selected = |other: &ServiceKey| {
            let labels = self
                .service(other)
                .and_then(|own| own.spec.compose_labels());
            labels.is_some_and(|labels| selects(&labels))
        };
        let rival = self
            .servers_of(key, spec, &[])
            .find(|(other, _)| is_selected(other));
        rival.map_or(Ok(()), |(_, name)| refuse_beside(key, spec, &name))
    }

    /// Returns the containers that are starting or may be running a service's database on the files that a spec has, whoever created
    /// them. Each has its key and its name.
    fn servers_of<'a>(
        &'a self,
        key: &'a ServiceKey,
        spec: &'a ServiceSpec,
        starting: &'a [ServiceKey],
    ) -> impl Iterator<Item = (ServiceKey, String)> + use<'a> {
        let is_database = self.protected_mount(spec).is_some();
        let stack = self.stacks.get(&key.stack).filter(|_| is_database);
        let stored = stack.into_iter().flat_map(|stack| &stack.services);
        let stored = stored.filter(|(name, service)| {
            let one_off = service.spec.one_off.as_ref();
            *one_off.map_or(*name, |one_off| &one_off.service) == key.service
        });
        let stored = stored.map(|(name, _)| ServiceKey::new(&key.stack, name));
        let standalone = self.compose_containers(&key.stack);
        let standalone = standalone.filter(|found| found.labels.service == *key);
        let keys = Vec::from_iter(stored.chain(standalone.map(|found| found.key)));
        keys.into_iter().filter_map(move |other| {
            let is_started = starting.contains(&other);
            let tasks = self.tasks_of(&other);
            let rival = tasks
                .filter(|task| is_started || may_run(task))
                .find(|task| {
                    self.shares_database(key, spec, task) && self.is_server(key, &task.spec)
                })?;
            Some((other.clone(), rival.container_name()))
        })
    }

    /// Returns whether a container of a service runs its server, and not a tool such as `psql`.
    fn is_server(&self, key: &ServiceKey, spec: &ServiceSpec) -> bool {
        let labels = spec.compose_labels();
        if labels.map_or(spec.one_off.is_none(), |labels| !labels.is_one_off) {
            return true;
        }
        let replica = self.compose_replicas(key).next().map(|found| found.service);
        let usual = replica.or_else(|| self.service(key));
        let plain = Default::default();
        spec.runs_server_of(usual.map_or(&plain, |service| &service.spec.compose))
    }

    /// Returns whether the spec of a one-off starts the database server of its service.
    fn starts_server(&self, key: &ServiceKey, spec: &ServiceSpec) -> bool {
        let plain = Default::default();
        let usual = self
            .service(key)
            .map_or(&plain, |service| &service.spec.compose);
        self.protected_mount(spec).is_some() && spec.runs_server_of(usual)
    }

    /// Returns whether a container of the service `other` may be running on the database files of a spec.
    fn is_database_used_by(
        &self,
        key: &ServiceKey,
        spec: &ServiceSpec,
        other: &ServiceKey,
    ) -> bool {
        let mut tasks = self.tasks_of(other).filter(|task| may_run(task));
        tasks.any(|task| self.shares_database(key, spec, task))
    }

    /// Refuses to start a database while `orc run` has started its server.
    fn check_no_one_off(&self, key: &ServiceKey, spec: &ServiceSpec) -> Result<(), Refusal> {
        let stack = self
            .stacks
            .get(&key.stack)
            .filter(|_| self.protected_mount(spec).is_some());
        let mut services = stack.iter().flat_map(|stack| &stack.services);
        let rival = services.find(|(name, other)| {
            other
                .spec
                .one_off
                .as_ref()
                .is_some_and(|own| own.service == key.service)
                && self.starts_server(key, &other.spec)
                && self.is_database_used_by(key, spec, &ServiceKey::new(&key.stack, name))
        });
        rival.map_or(Ok(()), |(name, _)| {
            let hint = format!("end the container `{name}` of `orc run` first");
            spec.refuse_second_server(&key.service, &hint)
        })
    }

    fn check_one_off(&self, key: &ServiceKey, spec: &ServiceSpec) -> Result<(), Refusal> {
        let key = spec
            .one_off
            .as_ref()
            .map(|own| ServiceKey::new(&key.stack, &own.service));
        let Some(key) = key.filter(|key| self.starts_server(key, spec)) else {
            return Ok(());
        };
        self.check_no_compose_server(&key, spec, |_| true)?;
        self.check_no_other_stack(&key, spec)?;
        if !self.is_database_used_by(&key, spec, &key) {
            return self.check_no_one_off(&key, spec);
        }
        let name = &key.service;
        let hint = format!(
            "specify another command, use `orc exec {name}`, or run `orc stop {name}` first"
        );
        spec.refuse_second_server(name, &hint)
    }
}

fn refuse_beside(key: &ServiceKey, spec: &ServiceSpec, running: &str) -> Result<(), Refusal> {
    let hint = format!("stop or remove container `{running}` first");
    spec.refuse_second_server(&key.service, &hint)
}
