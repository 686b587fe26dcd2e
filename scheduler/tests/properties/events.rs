//! Random events: what users, machines and containers do.

use std::collections::BTreeMap;

use cluster::compose_spec::{
    Condition, Dependency, Mount, MountKind, Network, Port, Project, Service, UpdateConfig, Volume,
};
use cluster::{NetworkName, NetworkSpec, ResourceAction, VolumeName, VolumeSpec};
use proptest::prelude::*;
use serde_json::json;

pub(crate) const SERVICES: [&str; 4] = ["a", "b", "c", "d"];
/// The name of a network and a volume that both stacks declare.
const SHARED: &str = "shared";

/// Something that a user, a machine or a container does.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    Up {
        stack: u8,
        shape: Vec<ServiceShape>,
        force: bool,
        orphans: bool,
    },
    Down {
        stack: u8,
        volumes: bool,
    },
    Scale {
        stack: u8,
        service: u8,
        replicas: u32,
    },
    Run {
        stack: u8,
        service: u8,
        action: u8,
    },
    /// A user creates or removes a network or volume that both stacks use.
    Resource(u8),
    /// The nodes become a cluster, in which each node publishes all ports.
    CreateCluster,
    NodeUp(u8),
    NodeDown(u8),
    /// A user activates, cordons or drains a node.
    SetNode(u8, u8),
    /// All agents complete their work.
    AgentsWork,
    /// A container exits.
    Exit {
        which: u8,
        code: i32,
    },
    /// A container becomes unhealthy.
    BecomeUnhealthy {
        which: u8,
    },
    /// A container disappears.
    Disappear {
        which: u8,
    },
    Wait(u16),
    Decide,
}

#[derive(Clone, Debug)]
pub(crate) struct ServiceShape {
    pub(crate) replicas: u32,
    pub(crate) image: u8,
    pub(crate) port: u8,
    pub(crate) vip: bool,
    pub(crate) volume: bool,
    /// Whether it joins a second network, which has IPv6, and in one stack no IPv4. Its driver depends on `image`.
    pub(crate) extra: bool,
    /// Selects its `update_config`, or that it runs once on each node.
    pub(crate) update: u8,
    /// For each earlier service, selects the condition of a dependency on it, or none. The last value selects its
    /// `placement`, or a route that both stacks want.
    pub(crate) depends: [u8; 4],
}

fn shape() -> impl Strategy<Value = ServiceShape> {
    (
        0..4_u32,
        0..2_u8,
        0..5_u8,
        any::<[bool; 3]>(),
        0..5_u8,
        [0..5_u8, 0..5, 0..5, 0..5],
    )
        .prop_map(
            |(replicas, image, port, [vip, volume, extra], update, depends)| ServiceShape {
                replicas,
                image,
                port,
                vip,
                volume,
                extra,
                update,
                depends,
            },
        )
}

pub(crate) fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        4 => (0..2_u8, prop::collection::vec(shape(), 0..4), any::<bool>(), any::<bool>())
            .prop_map(|(stack, shape, force, orphans)| Event::Up { stack, shape, force, orphans }),
        1 => (0..2_u8, any::<bool>()).prop_map(|(stack, volumes)| Event::Down { stack, volumes }),
        1 => (0..2_u8, 0..4_u8, 0..4_u32)
            .prop_map(|(stack, service, replicas)| Event::Scale { stack, service, replicas }),
        1 => (0..2_u8, 0..4_u8, 0..4_u8)
            .prop_map(|(stack, service, action)| Event::Run { stack, service, action }),
        1 => (0..4_u8).prop_map(Event::Resource),
        1 => (0..3_u8).prop_map(Event::NodeUp),
        1 => (0..3_u8).prop_map(Event::NodeDown),
        1 => (0..3_u8, 0..3_u8).prop_map(|(node, kind)| Event::SetNode(node, kind)),
        1 => Just(Event::CreateCluster),
        5 => Just(Event::AgentsWork),
        1 => (any::<u8>(), 0..2_i32).prop_map(|(which, code)| Event::Exit { which, code }),
        1 => any::<u8>().prop_map(|which| Event::BecomeUnhealthy { which }),
        1 => any::<u8>().prop_map(|which| Event::Disappear { which }),
        1 => any::<u16>().prop_map(Event::Wait),
        4 => Just(Event::Decide),
    ]
}

pub(crate) fn project(stack: u8, shapes: &[ServiceShape]) -> Project {
    let mut project = Project {
        name: format!("s{stack}"),
        ..Project::default()
    };
    for (index, shape) in shapes.iter().enumerate() {
        let mut service = Service {
            image: Some(format!("image:{}", shape.image)),
            scale: Some(shape.replicas),
            depends_on: dependencies(shape, index),
            ..Service::default()
        };
        service.ports = match shape.port {
            0 => vec![port(None)],
            1 => vec![port(Some("7000-7002"))],
            2 => vec![port(Some(&format!("80{}", shape.image)))],
            3 if shape.vip => vec![Port {
                mode: Some("host".into()),
                ..port(Some(&format!("9{stack}{index}")))
            }],
            _ => vec![],
        };
        service.deploy = Some(Box::new(cluster::compose_spec::Deploy {
            endpoint_mode: shape.vip.then(|| "vip".into()),
            update_config: update_config(shape.update),
            placement: serde_json::from_value(placement(shape.depends[3])).expect("a placement"),
            mode: (shape.update == 4).then(|| "global".into()),
            ..Default::default()
        }));
        service.scale = service.scale.filter(|_| shape.update != 4);
        if index == 0 && shape.depends[3] == 1 {
            let routes = json!([{"host": "shared.test", "port": 80, "takeover": shape.vip}]);
            service.extensions.0.insert("x-routes".into(), routes);
        }
        if shape.extra {
            service.networks = [("default".to_owned(), None), ("extra".to_owned(), None)].into();
            let extra = Network {
                name: Some(SHARED.into()),
                enable_ipv4: Some(stack > 0),
                enable_ipv6: Some(true),
                driver: (shape.image == 1).then(|| "macvlan".into()),
                ..Network::default()
            };
            project.networks.insert("extra".into(), extra);
        }
        if shape.volume {
            service.volumes = vec![data_mount()];
            let data = Volume {
                name: Some(SHARED.into()),
                ..Volume::default()
            };
            project.volumes.insert("data".into(), data);
        }
        project
            .services
            .insert(SERVICES[index].into(), Box::new(service));
    }
    project
}

fn placement(kind: u8) -> serde_json::Value {
    match kind {
        3 => json!({"preferences": [{"spread": "node.labels.zone"}]}),
        4 => json!({"max_replicas_per_node": 1}),
        _ => json!(null),
    }
}

fn data_mount() -> Mount {
    Mount {
        kind: MountKind::Volume,
        source: Some("data".into()),
        target: "/data".into(),
        read_only: false,
        consistency: None,
        bind: None,
        volume: None,
        tmpfs: None,
        image: None,
    }
}

/// Returns the dependencies of service number `index` on earlier ones.
fn dependencies(shape: &ServiceShape, index: usize) -> BTreeMap<String, Dependency> {
    let mut dependencies = BTreeMap::new();
    for (earlier, kind) in shape.depends.iter().enumerate().take(index) {
        let condition = match kind {
            1 => Condition::Started,
            2 => Condition::Healthy,
            3 => Condition::CompletedSuccessfully,
            _ => continue,
        };
        let dependency = Dependency {
            condition,
            restart: *kind == 2,
            required: shape.image == 0,
        };
        dependencies.insert(SERVICES[earlier].into(), dependency);
    }
    dependencies
}

fn update_config(kind: u8) -> Option<UpdateConfig> {
    let (order, parallelism, action) = match kind {
        1 => ("start-first", 1, "rollback"),
        2 => ("stop-first", 1, "pause"),
        3 => ("start-first", 0, "continue"),
        _ => return None,
    };
    Some(UpdateConfig {
        order: Some(order.into()),
        parallelism: Some(parallelism),
        failure_action: Some(action.into()),
        ..UpdateConfig::default()
    })
}

fn port(published: Option<&str>) -> Port {
    Port {
        target: 80,
        published: published.map(str::to_owned),
        ..Port::default()
    }
}

pub(crate) fn resource_action(number: u8) -> ResourceAction {
    let network = NetworkSpec {
        name: NetworkName(SHARED.into()),
        compose: Network::default(),
    };
    let volume = VolumeSpec {
        name: VolumeName(SHARED.into()),
        compose: Volume::default(),
    };
    match number {
        0 => ResourceAction::CreateNetwork(Box::new(network)),
        1 => ResourceAction::CreateVolume(Box::new(volume)),
        2 => ResourceAction::RemoveNetwork(network.name),
        _ => ResourceAction::RemoveVolume(volume.name),
    }
}
