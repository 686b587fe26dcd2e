//! Decides which objects a stack, a restricted source or a user owns, and which need a permission.

use std::collections::BTreeSet;

use super::User;
use crate::apply::conflict_with_hint;
use crate::attributes::permitted;
use crate::data::SlotOwner;
use crate::source::permit::{FIRST_UNPRIVILEGED_PORT, Kind};
use crate::view::{PortChoice, host_names, port_choice};
use crate::{
    NetworkName, Permit, Preview, Refusal, ServiceKey, ServiceSpec, Source, StackName, StackSpec,
    State, VolumeName, VolumeSpec,
};

/// An owner of stacks, who must get nothing else.
pub(crate) struct Guest<'a> {
    state: &'a State,
    name: &'a str,
    kind: GuestKind<'a>,
}

enum GuestKind<'a> {
    Source(&'a Source),
    User(&'a User),
    /// One stack, whoever deploys it.
    Stack(&'a StackName),
}

impl<'a> Guest<'a> {
    /// Returns a source, if it is restricted.
    pub(crate) fn source(state: &'a State, name: &'a str) -> Option<Self> {
        let source = state
            .sources
            .get(name)
            .filter(|source| source.settings.restricted)?;
        let kind = GuestKind::Source(source);
        Some(Self { state, name, kind })
    }

    pub(crate) fn user(state: &'a State, name: &'a str, user: &'a User) -> Self {
        let kind = GuestKind::User(user);
        Self { state, name, kind }
    }

    pub(super) fn stack(state: &'a State, stack: &'a StackName) -> Self {
        let (name, kind) = (&stack.0, GuestKind::Stack(stack));
        Self { state, name, kind }
    }

    pub(crate) fn preview(&self) -> Option<&'a Preview> {
        match self.kind {
            GuestKind::Source(source) => source.preview.as_deref(),
            GuestKind::User(_) | GuestKind::Stack(_) => None,
        }
    }

    /// Names the guest after "belongs to".
    pub(crate) fn describe(&self) -> String {
        match self.kind {
            _ if self.preview().is_some() => format!("the preview `{}`", self.name),
            GuestKind::Source(_) => format!("the restricted source `{}`", self.name),
            GuestKind::User(_) => format!("a stack that user `{}` deploys", self.name),
            GuestKind::Stack(stack) => format!("stack `{stack}`"),
        }
    }

    pub(crate) fn owns(&self, stack: &StackName) -> bool {
        match self.kind {
            GuestKind::Source(source) => {
                let followed = source.stacks.get(stack);
                followed.is_some_and(|own| own.is_owned && own.applied.is_some())
                    || self.has(&Permit::new(Kind::Stack, &stack.0))
            }
            GuestKind::User(user) => user.deploys(stack),
            GuestKind::Stack(own) => own == stack,
        }
    }

    pub(crate) fn has(&self, wanted: &Permit) -> bool {
        let permits = match self.kind {
            GuestKind::Source(source) => &source.permits,
            GuestKind::User(user) => &user.permits,
            GuestKind::Stack(stack) => return self.state.rights_of(stack).has(wanted),
        };
        permits.iter().any(|permit| permit.covers(wanted))
    }

    /// Refuses a spec with objects that a source neither owns nor has a permit for.
    pub(crate) fn check_objects(&self, spec: &StackSpec) -> Result<(), Refusal> {
        let subject = match self.preview() {
            Some(_) => "the stack is a preview",
            None => "the source is restricted",
        };
        crate::network::rules::lan::check_restricted(self.state, spec, subject)?;
        let mut needed = self.needs(spec);
        needed.retain(|permit| !self.has(permit));
        if needed.is_empty() {
            return Ok(());
        }
        let objects = Vec::from_iter(needed.iter().map(Permit::describe)).join(", ");
        if let Some(preview) = self.preview() {
            needed = needed.iter().map(|it| preview.permit_for_all(it)).collect();
        }
        let all = Vec::from_iter(needed.iter().map(Permit::for_shell)).join(" ");
        let hint = match self.preview() {
            Some(Preview { source, .. }) => format!(
                "replace it in `previews.override_file`, or give it to all previews with `orc git grant {source} --previews {all}`"
            ),
            None => format!("to allow it, run `orc git grant {} {all}`", self.name),
        };
        Err(conflict_with_hint(
            format!("{subject}, and does not own {objects}"),
            &hint,
        ))
    }

    /// Returns everything in a spec that is not the guest's own.
    pub(super) fn needs(&self, spec: &StackSpec) -> BTreeSet<Permit> {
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
        let built = match self.kind {
            GuestKind::Source(_) => state.images_built_by_others(self.name),
            _ => state.images_built_outside(|stack| self.owns(stack)),
        };
        let containers = state.tasks.values();
        let containers = containers.filter(|task| task.service.stack != *stack);
        let containers = BTreeSet::from_iter(containers.map(|task| task.standard_name()));
        for (name, service) in &spec.services {
            let declared = |name: &&_| spec.volumes.values().any(|own| own.name == **name);
            let undeclared = service.volumes.values().filter(|name| !declared(name));
            needs.extend(undeclared.map(|name| Permit::new(Kind::Volume, &name.0)));
            needs.extend(self.needs_of_files(service));
            needs.extend(permitted::permits(&service.compose));
            needs.extend(self.needs_of_ports(service));
            let runs = |image: &&str| {
                let mut own =
                    (state.stacks.get(stack).into_iter()).flat_map(|own| own.services.values());
                own.any(|own| own.spec.images().any(|own| own == *image))
            };
            let foreign = service.images().filter(|image| {
                built.contains(image)
                    && !runs(image)
                    && !state.pins_known_image(stack, service, image)
            });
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

    fn needs_of_files(&self, spec: &ServiceSpec) -> Vec<Permit> {
        let is_own = |key: &str| matches!(self.kind, GuestKind::User(user) if self.state.owns_file(user, key));
        let keys = spec.external_keys().filter(|key| !is_own(key));
        keys.map(Permit::for_file).collect()
    }

    fn needs_of_ports(&self, spec: &ServiceSpec) -> Vec<Permit> {
        let ranges = spec
            .compose
            .ports
            .iter()
            .filter_map(|port| match port_choice(port) {
                PortChoice::Fixed(number) => Some((number, number)),
                PortChoice::Range(first, last) => Some((first, last)),
                PortChoice::Any => None,
            });
        let low = ranges.filter(|(first, _)| *first < FIRST_UNPRIVILEGED_PORT);
        low.map(|(first, last)| {
            Permit::for_ports(first.max(1), last.min(FIRST_UNPRIVILEGED_PORT - 1))
        })
        .collect()
    }

    fn needs_of_routes(&self, key: &ServiceKey, spec: &ServiceSpec) -> Vec<Permit> {
        let mut needs = Vec::new();
        // A new service must not take the place of the login service of other stacks.
        let mut users = self.state.lookup.routes.users_of(key);
        if self.state.service(key).is_none() && users.any(|user| !self.owns(&user.stack)) {
            needs.push(Permit::new(Kind::Login, &key.to_string()));
        }
        for route in spec.routes() {
            // A stack keeps exactly this name, whereas all permissions of a source include subdomains.
            let host = match self.kind {
                GuestKind::Source(_) => route.host.trim_start_matches("*."),
                GuestKind::User(_) | GuestKind::Stack(_) => &route.host,
            };
            needs.push(Permit::new(Kind::Domain, host));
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
            return matches!(self.kind, GuestKind::Source(source)
                if *spec == VolumeSpec::working_directory(&source.first_name));
        }
        match self.state.volumes.get(&spec.name) {
            Some(found) if found.tracking.is_undeclared => false,
            _ if self.is_contested_volume(stack, &spec.name) => false,
            Some(found) => found.stack == *stack || self.owns(&found.stack),
            // A template could expand to another stack's volume name, but no other stack starts with a preview's name.
            None => {
                has_prefix(&spec.name.0, stack)
                    && (!crate::has_template(&spec.name.0) || self.preview().is_some())
            }
        }
    }

    /// Returns whether a volume that a stack does not have yet could be a path of the node, or get another stack's data.
    fn is_contested_volume(&self, stack: &StackName, name: &VolumeName) -> bool {
        let state = self.state;
        let mut declared = state
            .stacks
            .get(stack)
            .into_iter()
            .flat_map(|own| own.volumes.values());
        if declared.any(|volume| volume.name == *name) {
            return false;
        }
        if let Some(found) = state.volumes.get(name) {
            return !found.spec.compose.driver_opts.is_empty();
        }
        // Such names are also those of the anonymous volumes and of the templates of `shop-admin`, for example.
        let mut longer = state
            .known_stacks()
            .into_iter()
            .filter(|other| other.0.len() > stack.0.len());
        SlotOwner::parse(name).is_some()
            || longer.any(|other| has_prefix(&name.0, other) && !self.owns(other))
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
        // Other stacks cannot resolve the short names of a preview.
        let is_hidden = |stack: &StackName| self.state.is_preview(stack);
        if is_hidden(&key.stack) || self.preview().is_some() {
            return contested;
        }
        let networks = spec.networks.keys().filter(|name| !name.is_shared());
        for network in networks.filter(|name| !self.owns_network(&key.stack, name)) {
            let others = self.state.services_in(network);
            let others = others.filter(|other| {
                other.stack != key.stack && !self.owns(&other.stack) && !is_hidden(&other.stack)
            });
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

/// Returns whether a name begins with a stack's name, as default names do.
pub(super) fn has_prefix(name: &str, stack: &StackName) -> bool {
    // The test of another stack would restore its backup into a volume with such a name.
    let is_own =
        |rest: &str| rest.starts_with(['_', '-']) && !rest.contains(crate::jobs::COPY_SUFFIX);
    name.strip_prefix(&stack.0).is_some_and(is_own)
}
