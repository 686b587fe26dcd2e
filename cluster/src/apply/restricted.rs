//! Keeps a restricted source to what it owns or has a permit for, and keeps other stacks out of what untrusted ones have created.

use std::collections::BTreeSet;

use compose_spec::MountKind;

use crate::apply::{conflict, conflict_with_hint};
use crate::source::permit::Kind;
use crate::view::host_names;
use crate::{
    ApplyStack, NetworkName, NetworkSpec, Permit, Refusal, RevisionOrigin, ServiceKey, ServiceSpec,
    Source, StackName, StackSpec, State, VolumeSpec, attributes, has_source_tag,
};

/// A restricted source in a state.
struct Guest<'a> {
    state: &'a State,
    name: &'a str,
    source: &'a Source,
}

impl State {
    fn guest<'a>(&'a self, name: &'a str) -> Option<Guest<'a>> {
        let source = self.sources.get(name)?;
        let state = self;
        (source.settings.restricted).then_some(Guest {
            state,
            name,
            source,
        })
    }

    /// Checks the spec of a source.
    ///
    /// # Errors
    /// The source is restricted, and the spec has an attribute or an object that it must not use.
    pub fn check_restricted(&self, source: &str, spec: &StackSpec) -> Result<(), Refusal> {
        let Some(guest) = self.guest(source) else {
            return Ok(());
        };
        if let Some(found) = attributes::restricted(spec) {
            return Err(conflict(found.refusal()));
        }
        super::lan::check_restricted(self, spec)?;
        guest.check_permits(guest.needs(spec))
    }

    /// Does the same for a network of `orc.yaml`, which belongs to no stack.
    ///
    /// # Errors
    /// The source is restricted, and lacks a permit for the network or its subnets.
    pub fn check_shared_network(&self, source: &str, spec: &NetworkSpec) -> Result<(), Refusal> {
        let mut stack = ApplyStack::empty(&StackName::standalone()).spec;
        stack.networks.insert(spec.name.0.clone(), spec.clone());
        self.check_restricted(source, &stack)
    }

    /// Returns the names of the images that the stacks of others build, or have built.
    #[must_use]
    pub fn images_built_by_others(&self, source: &str) -> BTreeSet<&str> {
        let is_own = |stack| (self.owner_of(stack)).is_some_and(|(owner, ..)| owner == source);
        let others = self.histories.iter().filter(|(stack, _)| !is_own(stack));
        let specs = others.flat_map(|(_, history)| history.specs.values());
        let built = specs.filter_map(|spec| {
            let image = spec.compose.image.as_deref()?;
            (spec.compose.build.is_some() || has_source_tag(image)).then_some(image)
        });
        built.collect()
    }

    /// Returns whether a stack has data that outlives it.
    pub(super) fn has_leftovers(&self, stack: &StackName) -> bool {
        self.volumes.values().any(|volume| volume.stack == *stack)
    }

    /// Returns whether a new stack with this name would take over volumes, or containers that Docker Compose created.
    fn would_inherit(&self, stack: &StackName) -> bool {
        self.volumes.values().any(|volume| self.owns(stack, volume))
            || self.compose_containers(stack).next().is_some()
    }

    /// Refuses a file that declares a stack, network or volume as its own, while an untrusted stack has that name. With
    /// `external: true`, the user knows that it exists.
    pub(super) fn check_not_planted(&self, request: &ApplyStack) -> Result<(), Refusal> {
        let (name, running) = (&request.spec.name, self.stacks.get(&request.spec.name));
        let own = match &request.note.origin {
            RevisionOrigin::Source { source, .. } => Some(source.as_str()),
            _ => (self.owner_of(name)).map(|(source, ..)| source.as_str()),
        };
        let guests = self.sources.keys().filter_map(|name| self.guest(name));
        let guests = Vec::from_iter(guests.filter(|guest| Some(guest.name) != own));
        let permit = Permit::new(Kind::Stack, &name.0);
        if let Some(Guest { name: source, .. }) = guests
            .iter()
            .find(|guest| running.is_none() && guest.has(&permit))
        {
            return Err(conflict_with_hint(
                format!(
                    "stack `{name}` and its volumes belong to the restricted source `{source}`"
                ),
                &format!(
                    "choose another name, or take them over with `orc git revoke {source} {permit}`"
                ),
            ));
        }
        let check =
            |object, owner, users| self.check_trusted((name, &guests), object, owner, users);
        // A stack keeps what it uses already.
        for spec in request.spec.networks.values() {
            let is_used =
                running.is_some_and(|own| own.networks.values().any(|own| own.name == spec.name));
            let is_claimed = !is_used && !spec.compose.external && !spec.name.is_shared();
            if let Some(found) = self.networks.get(&spec.name).filter(|_| is_claimed) {
                let users = self.services_in(&spec.name).cloned().collect();
                check(format!("network `{}`", spec.name), &found.stack, users)?;
            }
        }
        for spec in request.spec.volumes.values() {
            let is_used =
                running.is_some_and(|own| own.volumes.values().any(|own| own.name == spec.name));
            if let Some(found) = self
                .volumes
                .get(&spec.name)
                .filter(|_| !is_used && !spec.compose.external)
            {
                check(
                    format!("volume `{}`", spec.name),
                    &found.stack,
                    self.users_of_volume(&spec.name),
                )?;
            }
        }
        Ok(())
    }

    /// Refuses an object to a stack if one of the guests owns it, or if a worker has brought one of its users.
    fn check_trusted(
        &self,
        (stack, guests): (&StackName, &[Guest<'_>]),
        object: String,
        owner: &StackName,
        users: Vec<ServiceKey>,
    ) -> Result<(), Refusal> {
        let is_brought = |key: &&ServiceKey| {
            key.stack != *stack
                && self
                    .service(key)
                    .is_some_and(|own| own.spec.brought_by().is_some())
        };
        let guest = guests
            .iter()
            .find(|guest| owner != stack && guest.owns(owner));
        let message = match (guest, users.iter().find(is_brought)) {
            (Some(guest), _) => {
                format!("{object} belongs to the restricted source `{}`", guest.name)
            }
            (_, Some(user)) => format!("{object} serves `{user}`, which a worker has brought"),
            (None, None) => return Ok(()),
        };
        Err(conflict_with_hint(
            message,
            "choose another `name`, or add `external: true` to share it",
        ))
    }
}

impl Guest<'_> {
    fn owns(&self, stack: &StackName) -> bool {
        let followed = self.source.stacks.get(stack);
        followed.is_some_and(|own| own.is_owned && own.applied.is_some())
            || self.has(&Permit::new(Kind::Stack, &stack.0))
    }

    fn has(&self, wanted: &Permit) -> bool {
        self.source.permits.iter().any(|own| own.covers(wanted))
    }

    fn check_permits(&self, mut needed: BTreeSet<Permit>) -> Result<(), Refusal> {
        needed.retain(|permit| !self.has(permit));
        if needed.is_empty() {
            return Ok(());
        }
        let objects = needed
            .iter()
            .map(|Permit { kind, name }| format!("{kind} `{name}`"));
        let objects = Vec::from_iter(objects).join(", ");
        let all = Vec::from_iter(needed.iter().map(Permit::for_shell)).join(" ");
        Err(conflict_with_hint(
            format!("the source is restricted, and does not own {objects}"),
            &format!("to allow it, run `orc git grant {} {all}`", self.name),
        ))
    }

    /// Returns everything in a spec that is not the source's own.
    fn needs(&self, spec: &StackSpec) -> BTreeSet<Permit> {
        let (state, stack) = (self.state, &spec.name);
        let mut needs = BTreeSet::new();
        // Only `--adopt` lets a source apply a stack that runs already.
        let is_new = !stack.is_standalone() && !state.stacks.contains_key(stack);
        if is_new && !self.owns(stack) && state.would_inherit(stack) {
            needs.insert(Permit::new(Kind::Stack, &stack.0));
        }
        let volumes = spec.volumes.values();
        let volumes = volumes.filter(|volume| !self.owns_volume(stack, volume));
        needs.extend(volumes.map(|volume| Permit::new(Kind::Volume, &volume.name.0)));
        for network in spec.networks.values() {
            if !self.owns_network(stack, &network.name) {
                needs.insert(Permit::new(Kind::Network, &network.name.0));
            }
            needs.extend((network.subnets()).map(|subnet| Permit::new(Kind::Subnet, subnet)));
        }
        let built = state.images_built_by_others(self.name);
        let containers = state.tasks.values();
        let containers = containers.filter(|task| task.service.stack != *stack);
        let containers = BTreeSet::from_iter(containers.map(|task| task.standard_name()));
        for (name, service) in &spec.services {
            let declared = |name: &&_| spec.volumes.values().any(|own| own.name == **name);
            let undeclared = service.volumes.values().filter(|name| !declared(name));
            needs.extend(undeclared.map(|name| Permit::new(Kind::Volume, &name.0)));
            let files = service.files.iter();
            needs.extend(files.filter_map(|file| match file.digest.split_once('/')? {
                ("config", name) => Some(Permit::new(Kind::Config, name)),
                (_, name) => Some(Permit::new(Kind::Secret, name)),
            }));
            let runs = |image: &&str| {
                let mut own =
                    (state.stacks.get(stack).into_iter()).flat_map(|own| own.services.values());
                own.any(|own| own.spec.images().any(|own| own == *image))
            };
            let foreign = service
                .images()
                .filter(|image| built.contains(image) && !runs(image));
            needs.extend(foreign.map(|image| Permit::new(Kind::Image, image)));
            let chosen = service.compose.container_name.iter();
            let chosen =
                chosen.filter(|name| !has_prefix(name, stack) || containers.contains(*name));
            needs.extend(chosen.map(|name| Permit::new(Kind::Name, name)));
            let names = self.contested_names(&ServiceKey::new(stack, name), service);
            needs.extend(names.iter().map(|name| Permit::new(Kind::Name, name)));
            needs.extend(self.needs_of_routes(&ServiceKey::new(stack, name), service));
            needs.extend((service.backup()).map(|rule| Permit::new(Kind::Target, &rule.to)));
        }
        needs
    }

    fn needs_of_routes(&self, key: &ServiceKey, spec: &ServiceSpec) -> Vec<Permit> {
        let external = spec.route_files().filter_map(|file| file.split_once('/'));
        let mut needs = Vec::from_iter(external.map(|(_, name)| Permit::new(Kind::Secret, name)));
        // A new service must not take the place of the login service of other stacks.
        let mut users = self.state.lookup.routes.users_of(key);
        if self.state.service(key).is_none() && users.any(|user| !self.owns(&user.stack)) {
            needs.push(Permit::new(Kind::Login, &key.to_string()));
        }
        for route in spec.routes() {
            needs.push(Permit::new(
                Kind::Domain,
                route.host.trim_start_matches("*."),
            ));
            // Clients see the refusals of that service, so a route could show them any of its pages.
            let login = key
                .login_of(&route)
                .filter(|login| login.stack != key.stack && !self.owns(&login.stack));
            needs.extend(login.map(|login| Permit::new(Kind::Login, &login.to_string())));
        }
        needs
    }

    fn owns_volume(&self, stack: &StackName, spec: &VolumeSpec) -> bool {
        if spec.is_working_directory() {
            return *spec == VolumeSpec::working_directory(&self.source.first_name);
        }
        match self.state.volumes.get(&spec.name) {
            Some(found) if found.tracking.is_undeclared => false,
            Some(found) => found.stack == *stack || self.owns(&found.stack),
            None => has_prefix(&spec.name.0, stack) && !crate::has_template(&spec.name.0),
        }
    }

    fn owns_network(&self, stack: &StackName, name: &NetworkName) -> bool {
        match self.state.networks.get(name) {
            _ if name.is_shared() || stack.is_standalone() => false,
            Some(found) => found.stack == *stack || self.owns(&found.stack),
            None => has_prefix(&name.0, stack),
        }
    }

    /// Returns the DNS names of a service that could lead the requests of others to it: names on the internet, and those that
    /// another stack has in a shared network.
    fn contested_names(&self, key: &ServiceKey, spec: &ServiceSpec) -> BTreeSet<String> {
        let mut contested = BTreeSet::new();
        let networks = spec.networks.keys().filter(|name| !name.is_shared());
        for network in networks.filter(|name| !self.owns_network(&key.stack, name)) {
            let others = self.state.services_in(network);
            let others =
                others.filter(|other| other.stack != key.stack && !self.owns(&other.stack));
            let others = others.filter_map(|other| Some((other, &self.state.service(other)?.spec)));
            let mut taken =
                BTreeSet::from_iter(others.flat_map(|(key, spec)| dns_names(key, spec, network)));
            let replicas = self
                .state
                .tasks_in(network)
                .filter(|task| !self.owns(&task.service.stack));
            let replicas = replicas.filter(|task| task.service.stack != key.stack);
            taken.extend(replicas.map(|task| task.standard_name().to_lowercase()));
            let own = dns_names(key, spec, network).into_iter();
            contested.extend(own.filter(|name| name.contains('.') || taken.contains(name)));
        }
        contested
    }
}

fn dns_names(key: &ServiceKey, spec: &ServiceSpec, network: &NetworkName) -> Vec<String> {
    let compose = &spec.compose;
    let aliases = spec.networks.get(network).into_iter();
    let aliases = aliases.flat_map(|attachment| attachment.aliases.iter().cloned());
    let hosts =
        (compose.hostname.iter()).flat_map(|name| host_names(name, compose.domainname.as_deref()));
    let own = [key.service.clone(), spec.standard_name(key, 1)];
    let all = aliases.chain(hosts).chain(own);
    all.map(|name| name.to_lowercase()).collect()
}

/// Returns whether a name begins with that of a stack, as default names do.
fn has_prefix(name: &str, stack: &StackName) -> bool {
    // The test of another stack would restore its backup into a volume with such a name.
    let is_own =
        |rest: &str| rest.starts_with(['_', '-']) && !rest.contains(crate::jobs::COPY_SUFFIX);
    name.strip_prefix(&stack.0).is_some_and(is_own)
}

impl ServiceSpec {
    /// Returns the names of all images that the containers of a service need.
    pub fn images(&self) -> impl Iterator<Item = &str> {
        let compose = &self.compose;
        let steps = compose.pre_start.iter().flat_map(|step| &step.image);
        let mounts = compose.volumes.iter();
        let mounts = mounts.filter(|mount| mount.kind == MountKind::Image);
        let others = steps.chain(mounts.flat_map(|mount| &mount.source));
        compose.image.iter().chain(others).map(String::as_str)
    }
}
