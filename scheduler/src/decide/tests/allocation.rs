//! Subnets, addresses and host ports.

use cluster::ChangeKind;
use serde_json::json;

use crate::testing::{Bench, check, key, one, stack};

#[test]
fn chosen_host_ports_are_unique() {
    let mut bench = Bench::with_nodes(1);
    let ports = json!([{"target": 80}, {"target": 81, "published": "8000-8002"}]);
    bench
        .up(one(json!({"image": "x", "scale": 3, "ports": ports})))
        .unwrap();
    bench.converge();
    let ports = &bench.state.service(&key("web")).unwrap().host_ports;
    let expect = [
        ("0/0", 49_152),
        ("1/1", 8_000),
        ("1/2", 8_001),
        ("1/3", 8_002),
    ];
    assert_eq!(
        ports
            .iter()
            .map(|(k, v)| (k.as_str(), *v))
            .collect::<Vec<_>>(),
        expect
    );
    bench
        .apply(ChangeKind::Scale {
            replicas: [(key("web"), 4)].into(),
        })
        .unwrap();
    bench.converge();
    assert_eq!(
        bench.waits(),
        "web-4: waiting for a free host port of 8000-8002"
    );
}

#[test]
fn a_reassigned_host_port_stays_with_its_new_service() {
    let project = |a: u32, b: u32| {
        let service = |scale: u32| json!({"image": "x", "scale": scale, "ports": [{"target": 80, "published": "7000-7002"}]});
        stack(json!({"name": "hello", "services": {"a": service(a), "b": service(b)}}))
    };
    let ports = |bench: &Bench, name: &str| {
        let service = bench.state.service(&key(name)).unwrap();
        service
            .published_ports()
            .into_iter()
            .map(|port| port.host_port)
            .collect::<Vec<_>>()
    };
    let mut bench = Bench::with_nodes(1);
    bench.up(project(2, 0)).unwrap();
    bench.converge();
    assert_eq!(ports(&bench, "a"), [7000, 7001]);
    bench.up(project(1, 1)).unwrap();
    bench.decide();
    let given = ports(&bench, "b");
    bench.up(project(2, 1)).unwrap();
    bench.converge();
    assert_eq!(
        (ports(&bench, "b"), ports(&bench, "a").len()),
        (given.clone(), 2)
    );
    assert!(!ports(&bench, "a").contains(&given[0]), "{given:?}");
}

#[test]
fn virtual_addresses_are_allocated_from_the_top() {
    let mut bench = Bench::with_nodes(1);
    bench
        .up(one(
            json!({"image": "x", "scale": 2, "deploy": {"endpoint_mode": "vip"}}),
        ))
        .unwrap();
    check(
        &bench.converge(),
        "network hello_default gets 10.201.0.0/24
         web gets 1=10.201.0.2 in hello_default, 2=10.201.0.3 in hello_default, vip 10.201.0.254 in hello_default
         create web-1 on a
         create web-2 on a",
    );
}

#[test]
fn subnets_avoid_node_routes_and_other_networks() {
    let mut bench = Bench::with_nodes(0);
    bench.node(1, |d| d.routes = vec!["10.201.0.0/22".parse().unwrap()]);
    bench.up(one(json!({"image": "x"}))).unwrap();
    bench
        .up(stack(
            json!({"name": "other", "services": {"web": {"image": "x"}}}),
        ))
        .unwrap();
    bench.converge();
    let subnets: Vec<_> = bench
        .state
        .networks
        .values()
        .map(|n| n.subnets_text())
        .collect();
    assert_eq!(subnets, ["10.201.4.0/24", "10.201.5.0/24"]);
}

#[test]
fn clusters_with_different_salts_choose_different_subnets_and_task_ids() {
    let choose = |salt: u64| {
        let mut bench = Bench::with_nodes(1);
        bench.state.salt = salt;
        let network = json!({"enable_ipv6": true});
        let project = json!({"name": "a", "services": {"web": {"image": "x"}}, "networks": {"default": network}});
        bench.up(stack(project)).unwrap();
        bench.converge();
        let network = bench.state.networks.values().next().unwrap();
        (
            network.subnet4,
            network.subnet6,
            bench.state.tasks.keys().next().copied(),
        )
    };
    let (one, other) = (choose(0x0bad_cafe), choose(0x0bad_caff));
    assert_eq!(choose(0x0bad_cafe), one, "the same salt gives the same");
    assert!(
        one.0 != other.0 && one.1 != other.1 && one.2 != other.2,
        "{one:?} {other:?}"
    );
}

#[test]
fn the_next_pool_is_used_when_nodes_route_the_first_one() {
    for (routes, expect) in [
        (vec!["10.0.0.0/8"], "172.16.0.0/24"),
        (vec!["10.0.0.0/8", "172.16.0.0/12"], "192.168.0.0/24"),
    ] {
        let mut bench = Bench::with_nodes(0);
        bench.node(1, |d| {
            d.routes = routes.iter().map(|route| route.parse().unwrap()).collect()
        });
        bench.up(one(json!({"image": "x"}))).unwrap();
        bench.converge();
        assert_eq!(
            bench.state.networks.values().next().unwrap().subnets_text(),
            expect
        );
    }
}

#[test]
fn a_cluster_with_a_pool_uses_only_the_pool() {
    let mut bench = Bench::with_nodes(1);
    let cluster = json!({
        "id": "7c1f", "authority": {"certificate": "", "key": ""}, "tokens": {}, "created_at": 0,
        "node_subnet": "10.99.0.0/22", "pool": "10.99.0.0/16",
    });
    bench.state.cluster = Some(serde_json::from_value(cluster).unwrap());
    bench.up(one(json!({"image": "x"}))).unwrap();
    bench.converge();
    let network = bench.state.networks.values().next().unwrap();
    assert_eq!(network.subnets_text(), "10.99.4.0/24");
}

#[test]
fn a_changed_network_is_recreated_while_its_containers_are_stopped_or_replaced() {
    let reconnected = "stop web-1
         network hello_default gets 172.30.0.0/24
         web gets 1=172.30.0.2 in hello_default
         run web-1
         open web-1";
    let replaced = "prepare web-1 on a
         remove web-1
         forget task web-1
         remove web-1
         network hello_default gets 172.30.0.0/24
         forget task web-1
         web gets 1=172.30.0.2 in hello_default
         create web-1 on a";
    for (image, expected) in [("x", reconnected), ("y", replaced)] {
        let mut bench = Bench::with_nodes(1);
        bench.up(one(json!({"image": "x"}))).unwrap();
        bench.converge();
        let other = json!({"name": "hello", "services": {"web": {"image": image}},
            "networks": {"default": {"ipam": {"config": [{"subnet": "172.30.0.0/24"}]}}}});
        bench.up(stack(other)).unwrap();
        check(&bench.converge(), expected);
    }
}

#[test]
fn addresses_are_unique_in_both_families() {
    let mut bench = Bench::with_nodes(1);
    let fixed = json!({"lan": {"ipv4_address": "10.77.3.80", "ipv6_address": "fd77::2"}});
    bench
        .up(stack(json!({
            "name": "hello",
            "services": {
                "client": {"image": "orc/demo", "networks": {"lan": null}, "deploy": {"replicas": 3}},
                "web": {"image": "orc/demo", "networks": fixed},
            },
            // The gateways' numbers differ, so that an address is free in one family and taken in the other.
            "networks": {"lan": {"enable_ipv6": true, "ipam": {"config": [
                {"subnet": "10.77.3.0/24", "gateway": "10.77.3.9"}, {"subnet": "fd77::/64"}]}}}})))
        .unwrap();
    bench.converge();
    let address = |service: &str, slot| {
        let endpoint = &bench.task(service, slot).endpoints[0];
        format!(
            "{} {}",
            endpoint.v4.expect("and IPv4"),
            endpoint.v6.expect("the network has IPv6")
        )
    };
    assert_eq!(address("web", 1), "10.77.3.80 fd77::2");
    assert_eq!(address("client", 1), "10.77.3.1 fd77::3");
    assert_eq!(address("client", 2), "10.77.3.2 fd77::4");
    assert_eq!(address("client", 3), "10.77.3.3 fd77::5");
}
