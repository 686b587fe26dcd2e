//! The requests that format 1 refused. They are in its log, too, and must have no effect.

use cluster::view::{PortChoice, PublishedPort, host_port_key, port_choice};
use cluster::{
    ApplyStack, ChangeKind, NetworkSpec, RunAction, RunState, Service, ServiceKey, ServiceSpec,
    StackName, VolumeSpec,
};
use ipnet::IpNet;

use super::replay::Replay;
use super::requests::selected;

const MAX_REPLICAS: u32 = 10_000;

impl Replay {
    pub(super) fn accepts(&self, kind: &ChangeKind) -> bool {
        let staying = |key| self.service(key).filter(|service| !service.removing);
        match kind {
            ChangeKind::ApplyStack(request) => self.accepts_stack(request),
            ChangeKind::RemoveStack {
                stack,
                volumes,
                only,
                ..
            } => {
                let volumes = self.volumes_to_remove(stack, *volumes, only.as_ref());
                let others = self
                    .services()
                    .filter(|(key, service)| key.stack != *stack && !service.removing);
                let mut used = others.flat_map(|(_, service)| service.spec.volumes.values());
                (self.objects.stacks.contains_key(stack) || !volumes.is_empty())
                    && !used.any(|name| volumes.contains(name))
            }
            ChangeKind::CreateOneOff { service, spec, .. } => {
                self.service(service).is_none() && self.has_room(&[(service, spec)])
            }
            ChangeKind::SetRun { services, action } => match action {
                RunAction::Stop(_) => services.iter().all(|key| self.service(key).is_some()),
                RunAction::Remove(_) => services.iter().all(|key| staying(key).is_some()),
                _ => {
                    services.iter().all(|key| {
                        staying(key).is_some_and(|service| service.run != RunState::Absent)
                    }) && self.can_start(services.iter())
                }
            },
            ChangeKind::Scale { replicas } => {
                replicas.iter().all(|(key, count)| {
                    staying(key).is_some_and(|service| allows_replicas(&service.spec, *count))
                }) && self.can_start(
                    replicas
                        .iter()
                        .filter(|(_, count)| **count > 0)
                        .map(|(key, _)| key),
                )
            }
            _ => true,
        }
    }

    fn accepts_stack(&self, request: &ApplyStack) -> bool {
        let name = &request.spec.name;
        let new: Vec<_> = selected(request).collect();
        let removes_others =
            request.remove_orphans && !request.partial && request.services.is_empty();
        let others = self.services().filter(|(key, service)| {
            let is_orphan = removes_others && key.stack == *name && service.spec.one_off.is_none();
            !is_orphan && new.iter().all(|(new, _)| new != key)
        });
        let replicas = |key: &ServiceKey, spec: &ServiceSpec| {
            request
                .scale
                .get(&key.service)
                .copied()
                .unwrap_or(spec.replicas())
        };
        request
            .services
            .iter()
            .chain(request.scale.keys())
            .all(|service| request.spec.services.contains_key(service))
            && new
                .iter()
                .all(|(key, spec)| allows_replicas(spec, replicas(key, spec)))
            && fit(new.iter().map(|(_, spec)| &***spec), others)
            && request
                .spec
                .networks
                .values()
                .all(|spec| self.accepts_network(name, spec))
            && request
                .spec
                .volumes
                .values()
                .all(|spec| self.accepts_volume(name, spec))
    }

    fn accepts_network(&self, stack: &StackName, spec: &NetworkSpec) -> bool {
        let networks = &self.objects.networks;
        let is_foreign = networks
            .get(&spec.name)
            .is_some_and(|found| found.stack != *stack);
        let is_free = |text: &str| match text.parse() {
            Ok(IpNet::V4(_)) if !spec.has_ipv4() => false,
            Ok(IpNet::V6(_)) if !spec.has_ipv6() => true,
            Ok(subnet) => networks
                .iter()
                .all(|(name, other)| *name == spec.name || other.overlap(subnet).is_none()),
            Err(_) => false,
        };
        is_foreign == spec.compose.external
            && (spec.has_ipv4() || spec.has_ipv6())
            && spec.subnets().all(is_free)
    }

    fn accepts_volume(&self, stack: &StackName, spec: &VolumeSpec) -> bool {
        let new = &spec.compose;
        self.objects
            .volumes
            .get(&spec.name)
            .map_or(!new.external, |found| {
                let old = &found.spec.compose;
                new.external
                    || found.stack == *stack
                        && (found.removing
                            || old.driver == new.driver && old.driver_opts == new.driver_opts)
            })
    }

    /// Returns whether services that did not run can have their ports again.
    fn can_start<'a>(&self, keys: impl Iterator<Item = &'a ServiceKey>) -> bool {
        let services = keys.filter_map(|key| Some((key, self.service(key)?)));
        let idle = services
            .filter(|(_, service)| service.run != RunState::Started || service.replicas == 0);
        let mut idle: Vec<_> = idle.map(|(key, service)| (key, &*service.spec)).collect();
        // A service that was named twice conflicted with its own container name, but not with its own ports.
        idle.sort_by_key(|(key, _)| *key);
        idle.dedup_by(|(a, spec), (b, _)| a == b && spec.compose.container_name.is_none());
        self.has_room(&idle)
    }

    fn has_room(&self, new: &[(&ServiceKey, &ServiceSpec)]) -> bool {
        let has_networks = |(key, spec): &(&ServiceKey, &ServiceSpec)| {
            let stack = self
                .objects
                .stacks
                .get(&key.stack)
                .filter(|stack| !stack.removing);
            stack.is_some_and(|stack| {
                spec.networks
                    .keys()
                    .all(|name| stack.networks.values().any(|known| known.name == *name))
            })
        };
        let others = self.services().filter(|(key, service)| {
            service.replicas > 0 && new.iter().all(|(new, _)| *new != key)
        });
        new.iter().all(has_networks) && fit(new.iter().map(|(_, spec)| *spec), others)
    }
}

fn allows_replicas(spec: &ServiceSpec, replicas: u32) -> bool {
    replicas == 1
        || !spec.is_global()
            && replicas <= MAX_REPLICAS
            && (replicas == 0 || spec.compose.container_name.is_none())
}

/// Returns whether new services share no container name and no host port, neither with each other nor with others.
fn fit<'a>(
    mut new: impl Iterator<Item = &'a ServiceSpec>,
    others: impl Iterator<Item = (ServiceKey, &'a Service)>,
) -> bool {
    let (mut names, mut ports) = (Vec::new(), Vec::new());
    for (_, service) in others.filter(|(_, service)| !service.removing) {
        names.extend(&service.spec.compose.container_name);
        if service.run == RunState::Started && service.replicas > 0 {
            ports.extend(fixed_ports(&service.spec));
        }
        for (entry, port) in service.spec.compose.ports.iter().enumerate() {
            let chosen = (0..=service.replicas)
                .filter_map(|slot| service.host_ports.get(&host_port_key(entry, slot)));
            ports.extend(chosen.filter_map(|chosen| PublishedPort::of(port, *chosen, None)));
        }
    }
    new.all(|spec| {
        let is_free = spec
            .compose
            .container_name
            .as_ref()
            .is_none_or(|name| !names.contains(&name))
            && !fixed_ports(spec).any(|port| ports.iter().any(|taken| taken.collides_with(&port)));
        names.extend(&spec.compose.container_name);
        ports.extend(fixed_ports(spec));
        is_free
    })
}

fn fixed_ports(spec: &ServiceSpec) -> impl Iterator<Item = PublishedPort> {
    spec.compose
        .ports
        .iter()
        .filter_map(|port| match port_choice(port) {
            PortChoice::Fixed(number) => PublishedPort::of(port, number, None),
            _ => None,
        })
}
