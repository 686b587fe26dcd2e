//! Refuses changes that would start a second server on the files of a database.

use super::renamed_server::RenamedServer;
use super::run::{may_run, needs_container};
use crate::{
    ApplyStack, ChangeKind, ClusterVersion, ComposeLabels, Refusal, RevisionOrigin, Service,
    ServiceKey, ServiceSpec, State,
};

impl ApplyStack {
    /// Returns the services of the request, each with the highest number of replicas that it may get.
    pub(crate) fn sizes(&self) -> impl Iterator<Item = (&String, &ServiceSpec, u32)> {
        let selected = self
            .spec
            .services
            .iter()
            .filter(|(name, _)| self.selects(name));
        selected.map(|(name, spec)| {
            let size = self
                .scale
                .get(name)
                .copied()
                .unwrap_or_else(|| spec.replicas());
            (
                name,
                &**spec,
                spec.autoscale().map_or(size, |rule| rule.max),
            )
        })
    }
}

impl State {
    /// Checks a request. A rollback passes, because it must be able to restore whatever ran before.
    pub(super) fn check_writers(&self, kind: &ChangeKind) -> Result<(), Refusal> {
        match kind {
            _ if self.cluster_version < ClusterVersion::ONE_WRITER => Ok(()),
            ChangeKind::ApplyStack(request) if request.note.origin != RevisionOrigin::Rollback => {
                request.sizes().try_for_each(|(name, spec, size)| {
                    spec.check_writers(name, size)?;
                    let key = ServiceKey::new(&request.spec.name, name);
                    self.check_no_compose_server(&key, spec, |labels| !request.displaces(labels))?;
                    self.check_no_orphan_server(&key, spec, request)?;
                    self.check_no_one_off(&key, spec)
                })
            }
            ChangeKind::Scale { replicas } => replicas.iter().try_for_each(|(key, size)| {
                let grown = self.service(key).filter(|old| old.replicas < *size);
                grown.map_or(Ok(()), |old| {
                    old.spec.check_writers(&key.service, *size)?;
                    self.check_no_compose_server(key, &old.spec, |labels| labels.is_one_off)?;
                    self.check_no_renamed_server(key, old)?;
                    self.check_no_one_off(key, &old.spec)
                })
            }),
            ChangeKind::SetRun { services, action } if needs_container(action) => {
                let mut started = services.iter();
                started.try_for_each(|key| self.check_start(key, services))
            }
            ChangeKind::SetReplicaRun { replicas, action }
                if needs_container(action) && self.has_one_owner() =>
            {
                replicas
                    .iter()
                    .try_for_each(|(key, _)| self.check_start(key, &[]))
            }
            ChangeKind::CreateOneOff { service, spec, .. } => self.check_one_off(service, spec),
            _ => Ok(()),
        }
    }

    /// Checks the start of an existing container. The same request starts the containers in `together`.
    fn check_start(&self, key: &ServiceKey, together: &[ServiceKey]) -> Result<(), Refusal> {
        let Some(service) = self.service(key) else {
            return Ok(());
        };
        let spec = &*service.spec;
        let Some(labels) = spec.compose_labels().filter(|_| self.has_one_owner()) else {
            self.check_no_compose_server(key, spec, |_| true)?;
            self.check_no_renamed_server(key, service)?;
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
        refuse_second(key, spec, &hint)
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
        spec: &ServiceSpec,
        starting: &'a [ServiceKey],
    ) -> impl Iterator<Item = (ServiceKey, String)> + use<'a> {
        let files = |spec: &ServiceSpec| Some(spec.describe_source(spec.database_mount()?));
        let own_files = files(spec);
        let stack = self.stacks.get(&key.stack).filter(|_| own_files.is_some());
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
            let task = self
                .tasks_of(&other)
                .find(|task| is_started || may_run(task))?;
            let is_rival = own_files.is_some()
                && files(&task.spec) == own_files
                && self.is_server(key, &task.spec);
            is_rival.then(|| (other.clone(), task.container_name()))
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

    /// Returns whether a container with this spec starts the server of a service, on the files that another spec has.
    fn is_rival(&self, key: &ServiceKey, spec: &ServiceSpec, other: &ServiceSpec) -> bool {
        let files = |spec: &ServiceSpec| Some(spec.database_mount()?.source.clone());
        let plain = Default::default();
        let usual = self
            .service(key)
            .map_or(&plain, |service| &service.spec.compose);
        files(spec).is_some() && files(spec) == files(other) && spec.runs_server_of(usual)
    }

    /// Refuses to start a database while `orc run` has started its server.
    fn check_no_one_off(&self, key: &ServiceKey, spec: &ServiceSpec) -> Result<(), Refusal> {
        let stack = self
            .stacks
            .get(&key.stack)
            .filter(|_| spec.database_mount().is_some());
        let mut services = stack.iter().flat_map(|stack| &stack.services);
        let rival = services.find(|(name, other)| {
            other
                .spec
                .one_off
                .as_ref()
                .is_some_and(|own| own.service == key.service)
                && self.is_rival(key, &other.spec, spec)
                && self
                    .tasks_of(&ServiceKey::new(&key.stack, name))
                    .any(may_run)
        });
        rival.map_or(Ok(()), |(name, _)| {
            refuse_second(
                key,
                spec,
                &format!("end the container `{name}` of `orc run` first"),
            )
        })
    }

    pub(super) fn check_one_off(
        &self,
        key: &ServiceKey,
        spec: &ServiceSpec,
    ) -> Result<(), Refusal> {
        let key = spec
            .one_off
            .as_ref()
            .map(|own| ServiceKey::new(&key.stack, &own.service));
        let Some(key) = key.filter(|key| self.is_rival(key, spec, spec)) else {
            return Ok(());
        };
        self.check_no_compose_server(&key, spec, |_| true)?;
        let service = self
            .service(&key)
            .filter(|_| self.tasks_of(&key).any(may_run));
        if service.is_none_or(|service| !self.is_rival(&key, spec, &service.spec)) {
            return self.check_no_one_off(&key, spec);
        }
        let name = &key.service;
        refuse_second(
            &key,
            spec,
            &format!(
                "specify another command, use `orc exec {name}`, or run `orc stop {name}` first"
            ),
        )
    }
}

fn refuse_beside(key: &ServiceKey, spec: &ServiceSpec, running: &str) -> Result<(), Refusal> {
    refuse_second(
        key,
        spec,
        &format!("stop or remove container `{running}` first"),
    )
}

fn refuse_second(key: &ServiceKey, spec: &ServiceSpec, hint: &str) -> Result<(), Refusal> {
    let checked = spec.check_writers(&key.service, 2);
    checked.map_err(|refusal| super::conflict_with_hint(refusal.to_string(), hint))
}
