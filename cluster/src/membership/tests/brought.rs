//! Tests the stacks of a machine that joins with a worker's token.

use super::joining::{add_token, candidate, change, cluster, join, text};
use crate::apply::fixtures::*;
use crate::{Import, MembershipAction, Network, NetworkName, NetworkSpec, Role, Volume};

const WORKER: NodeId = NodeId(2);

/// Returns a cluster with the stack `shop`, its network and its volume.
fn site() -> State {
    let mut state = cluster();
    let db = json!({"image": "db", "volumes": [{"type": "volume", "source": "data", "target": "/data"}]});
    up(
        &mut state,
        request(json!({"name": "shop", "services": {"db": db}, "volumes": {"data": {}}})),
    )
    .unwrap();
    let network = network("shop", "shop_default", "10.1.0.0/24");
    state.networks.insert(network.spec.name.clone(), network);
    let n1 = &mut state.nodes.get_mut(&NodeId(1)).unwrap().description;
    n1.control = "10.8.0.11:2470".parse().ok();
    n1.data = "10.9.0.11:4790".parse().ok();
    n1.routes = vec!["10.7.0.0/16".parse().unwrap()];
    state
}

fn network(stack: &str, name: &str, subnet: &str) -> Network {
    let spec = NetworkSpec {
        name: NetworkName(name.into()),
        compose: Default::default(),
    };
    serde_json::from_value(json!({
        "spec": spec, "stack": stack, "subnet4": subnet, "nodes": [], "removing": false, "version": 0
    }))
    .unwrap()
}

/// Returns what a machine with the stack `own` brings.
fn machine() -> Import {
    let mut state = State::new();
    let web = json!({"image": "web", "ports": [{"target": 22, "published": "22"}], "deploy": {"mode": "global"}});
    up(&mut state, one_service("own", web)).unwrap();
    state.export()
}

fn bring(state: &mut State, role: Role, import: Import) -> Result<Vec<Event>, Refusal> {
    add_token(state, "secret", role);
    join(state, 1, candidate("secret", WORKER.0, "n2", "key")).unwrap();
    let (node, import) = (WORKER, Box::new(import));
    change(state, 2, MembershipAction::Import { node, import })
}

fn own_key() -> ServiceKey {
    ServiceKey::new(&StackName("own".into()), "web")
}

fn service(import: &mut Import) -> &mut crate::Service {
    let stack = import.stacks.get_mut(&own_key().stack).unwrap();
    stack.services.get_mut("web").unwrap()
}

fn spec(import: &mut Import) -> &mut crate::ServiceSpec {
    std::sync::Arc::make_mut(&mut service(import).spec)
}

#[test]
fn a_workers_services_stay_on_it_until_a_manager_applies_them() {
    let mut state = site();
    bring(&mut state, Role::Worker, machine()).unwrap();
    let is_confined = |state: &State| {
        let service = state.service(&own_key()).unwrap();
        let has_constraint = service.spec.constraints().unwrap().len() == 1;
        assert_eq!(has_constraint, !state.is_published(&own_key(), service));
        has_constraint
    };
    assert!(is_confined(&state));
    let history = state.histories[&own_key().stack].clone();
    let mut same = machine();
    let mut reviewed = one_service("own", json!({"image": "web"}));
    reviewed
        .spec
        .services
        .insert("web".into(), service(&mut same).spec.clone());
    up(&mut state, reviewed).unwrap();
    assert!(!is_confined(&state));
    let rollback = history.restore(
        &own_key().stack,
        history.newest().unwrap(),
        Default::default(),
    );
    up(&mut state, rollback).unwrap();
    assert!(is_confined(&state));

    let mut state = site();
    bring(&mut state, Role::Manager, machine()).unwrap();
    assert!(!is_confined(&state));
}

#[test]
fn a_worker_takes_no_name_that_a_service_follows() {
    use super::joining::{add_worker, disconnect};
    for (constraint, is_refused) in [("node.hostname==N2", true), ("node.hostname!=n2", false)] {
        let mut state = site();
        add_worker(&mut state, 2);
        let db = json!({"image": "db", "deploy": {"placement": {"constraints": [constraint]}}});
        up(&mut state, one_service("vault", db)).unwrap();
        disconnect(&mut state, 2);
        add_token(&mut state, "secret", Role::Worker);
        let joined = join(&mut state, 9, candidate("secret", 7, "n2", "key 7"));
        assert_eq!(state.nodes.contains_key(&WORKER), is_refused);
        assert!(
            !is_refused
                || text(joined).contains("`vault/web` has a placement constraint on that name")
        );
    }
}

fn add_volume(import: &mut Import, change: fn(&mut Volume)) {
    let spec = crate::VolumeSpec {
        name: VolumeName("own_data".into()),
        compose: Default::default(),
    };
    let mut volume = Volume::new(spec, own_key().stack, Timestamp(0), Version(0));
    change(&mut volume);
    import.volumes.insert(VolumeName("own_data".into()), volume);
}

fn add_network(import: &mut Import, subnet: &str) {
    let network = network("own", "own_default", subnet);
    import.networks.insert(network.spec.name.clone(), network);
}

#[test]
fn a_worker_brings_no_reference_to_objects_of_the_cluster() {
    type Forge = fn(&mut Import);
    let cases: [(Forge, &str); 9] = [
        (
            |import| {
                _ = spec(import)
                    .networks
                    .insert(NetworkName("shop_default".into()), Default::default())
            },
            "do not contain",
        ),
        (
            |import| {
                _ = spec(import)
                    .volumes
                    .insert("a".into(), VolumeName("shop_data".into()))
            },
            "do not contain",
        ),
        (
            |import| {
                let declared = network("own", "shop_default", "10.1.0.0/24").spec;
                import
                    .stacks
                    .get_mut(&own_key().stack)
                    .unwrap()
                    .networks
                    .insert("a".into(), declared);
            },
            "network `shop_default` exists there",
        ),
        (
            |import| service(import).home = Some(NodeId(1)),
            "data or tasks on n1",
        ),
        (|import| service(import).replicas = u32::MAX, "the limit is"),
        (
            |import| {
                add_volume(import, |volume| {
                    _ = volume.tracking.discarded.insert(NodeId(1))
                })
            },
            "data or tasks on n1",
        ),
        (
            |import| add_volume(import, |volume| volume.spec.name.0 = "shop_data".into()),
            "do not contain",
        ),
        (
            |import| add_network(import, "8.8.8.0/24"),
            "other nodes route elsewhere",
        ),
        (
            |import| add_network(import, "10.7.0.0/24"),
            "other nodes route elsewhere",
        ),
    ];
    for (forge, expect) in cases {
        let mut import = machine();
        forge(&mut import);
        let found = text(bring(&mut site(), Role::Worker, import));
        assert!(found.contains(expect), "{expect}: {found}");
    }
}

fn with_subnet(subnet: &str) -> crate::ApplyStack {
    let networks = json!({"default": {"ipam": {"config": [{"subnet": subnet}]}}});
    request(json!({"name": "blog", "services": {"web": {"image": "a"}}, "networks": networks}))
}

/// Subnets that collide with the nodes of [`site`], each with a part of the refusal.
const OF_NODES: [(&str, &str); 5] = [
    ("10.255.0.0/24", "overlaps with 10.255.0.0/29"),
    ("10.255.0.4/30", "overlaps with 10.255.0.0/29"),
    ("10.128.0.0/9", "overlaps with 10.255.0.0/29"),
    ("10.8.0.0/25", "contains 10.8.0.11, the address of n1"),
    ("10.9.0.0/16", "contains 10.9.0.11, the address of n1"),
];

#[test]
fn no_machine_brings_a_network_with_addresses_of_nodes() {
    for (subnet, expect) in OF_NODES {
        let (mut running, mut declaring) = (machine(), State::new());
        add_network(&mut running, subnet);
        up(&mut declaring, with_subnet(subnet)).unwrap();
        for role in [Role::Manager, Role::Worker] {
            for import in [running.clone(), declaring.export()] {
                let found = text(bring(&mut site(), role, import));
                assert!(found.contains(expect), "{role}: {found}");
            }
        }
    }
}

#[test]
fn no_new_network_has_addresses_of_nodes() {
    let mut state = site();
    for (subnet, expect) in OF_NODES {
        let found = refusal(&mut state, with_subnet(subnet));
        assert!(found.contains(expect), "{found}");
    }
    up(&mut state, with_subnet("10.255.1.0/24")).unwrap();

    // Earlier releases accept such a network, and its stack can still be changed after the upgrade.
    let mut state = cluster();
    up(&mut state, with_subnet("10.255.1.0/24")).unwrap();
    let old = network("blog", "blog_default", "10.255.0.0/24");
    state.networks.insert(old.spec.name.clone(), old);
    up(&mut state, with_subnet("10.255.0.0/24")).unwrap();
}

#[test]
fn a_machine_changes_neither_the_history_nor_the_grants_of_the_cluster() {
    for role in [Role::Worker, Role::Manager] {
        let (mut state, mut import) = (site(), machine());
        let shop = StackName("shop".into());
        let before = state.histories[&shop].clone();
        import
            .histories
            .insert(shop.clone(), import.histories[&own_key().stack].clone());
        let mut standalone = crate::Stack::new(Version(0), Timestamp(0));
        standalone
            .docker_grants
            .insert(ServiceKey::new(&shop, "db"));
        import.stacks.insert(StackName::standalone(), standalone);
        bring(&mut state, role, import).unwrap();
        assert_eq!(state.histories[&shop], before);
        let grants = &state.stacks[&StackName::standalone()].docker_grants;
        assert_eq!(grants.is_empty(), role == Role::Worker);
    }
}

#[test]
fn no_stack_takes_a_workers_network_for_its_own() {
    let (mut state, mut import) = (site(), machine());
    let planted = network("blog", "blog_default", "10.2.0.0/24");
    (spec(&mut import).networks).insert(planted.spec.name.clone(), Default::default());
    import.networks.insert(planted.spec.name.clone(), planted);
    bring(&mut state, Role::Worker, import).unwrap();
    let found = refusal(&mut state, one_service("blog", json!({"image": "web"})));
    assert!(found.contains("which a worker has brought"), "{found}");
}

#[test]
fn a_network_that_asks_for_encryption_never_stays_in_the_clear() {
    let encrypted = |external: bool| {
        let network = json!({"name": "shop_default", "external": external, "driver_opts": {"encrypted": "true"}});
        request(
            json!({"name": "blog", "services": {"web": {"image": "a"}}, "networks": {"default": network}}),
        )
    };
    let mut state = site();
    for external in [false, true] {
        assert!(refusal(&mut state, encrypted(external)).contains("exists without it"));
    }
    // The owner cannot recreate it while another stack uses it.
    let mut plain = encrypted(true);
    plain
        .spec
        .networks
        .values_mut()
        .for_each(|spec| spec.compose.driver_opts.clear());
    up(&mut state, plain).unwrap();
    let mut of_owner = encrypted(false);
    of_owner.spec.name = StackName("shop".into());
    assert!(refusal(&mut state, of_owner).contains("exists without it"));
    change(&mut state, 0, MembershipAction::SetEncrypted(true)).unwrap();
    up(&mut state, encrypted(true)).unwrap();
}
