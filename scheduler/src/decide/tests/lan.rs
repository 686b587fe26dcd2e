//! Services in `macvlan` and `ipvlan` networks.

use cluster::{ApplyStack, HostNeed};
use serde_json::{Value, json};

use crate::testing::{Bench, found_cluster, places, stack};

fn on_lan(mut web: Value, ip_range: &str) -> ApplyStack {
    web["networks"] = json!({"lan": null});
    let lan = json!({
        "driver": "macvlan", "driver_opts": {"parent": "eth0.10"},
        "ipam": {"config": [{"subnet": "192.168.1.0/24", "ip_range": ip_range}]},
    });
    stack(json!({"name": "hello", "services": {"web": web}, "networks": {"lan": lan}}))
}

fn address(bench: &Bench) -> String {
    let endpoint = &bench.task("web", 1).endpoints[0];
    endpoint.v4.expect("an address").to_string()
}

#[test]
fn a_single_address_is_enough_for_a_virtual_address_and_an_update() {
    let mut bench = Bench::with_nodes(1);
    let deploy = json!({"endpoint_mode": "vip", "update_config": {"order": "start-first"}});
    for image in ["old", "new"] {
        let web = json!({"image": image, "deploy": deploy});
        bench.up(on_lan(web, "192.168.1.53/32")).unwrap();
        bench.converge();
        assert_eq!(bench.waits(), "");
        assert_eq!(address(&bench), "192.168.1.53");
        let running = bench.task("web", 1).spec.compose.image.as_deref();
        assert_eq!(running, Some(image));
    }
}

#[test]
fn a_cluster_uses_nodes_with_the_parent_and_keeps_addresses_unique() {
    let mut bench = Bench::with_nodes(2);
    found_cluster(&mut bench);
    let need = HostNeed::Path("/sys/class/net/eth0.10".to_owned());
    for (number, own_address) in [(1, "192.168.1.2"), (2, "192.168.1.3")] {
        bench.node(number, |node| {
            node.addresses = vec![own_address.parse().unwrap()];
            node.control = Some(format!("{own_address}:4790").parse().unwrap());
            node.provides = vec![(need.clone(), number == 2)];
        });
    }
    let web = json!({"image": "x", "scale": 2});
    bench.up(on_lan(web, "192.168.1.0/28")).unwrap();
    bench.converge();
    assert_eq!(places(&bench), ["web-1 on b", "web-2 on b"]);
    assert_eq!(address(&bench), "192.168.1.4");
    assert!(bench.task("web", 1).exclusive);
}

#[test]
fn networks_share_a_parent_only_if_the_kernel_can() {
    let network = |driver: &str, option: &str, value: &str| json!({"driver": driver, "driver_opts": {"parent": "eth0", option: value}});
    let macvlan = |mode| network("macvlan", "macvlan_mode", mode);
    let ipvlan = |mode| network("ipvlan", "ipvlan_mode", mode);
    for (first, second, is_accepted) in [
        (macvlan("bridge"), macvlan("private"), true),
        (macvlan("bridge"), macvlan("passthru"), false),
        (macvlan("bridge"), ipvlan("l2"), false),
        (ipvlan("l2"), ipvlan("l2"), true),
        (ipvlan("l2"), ipvlan("l3"), false),
    ] {
        let web = json!({"image": "x", "networks": {"a": null, "b": null}});
        let networks = json!({"a": first, "b": second});
        let project = json!({"name": "hello", "services": {"web": web}, "networks": networks});
        let result = Bench::with_nodes(1).up(stack(project));
        assert_eq!(result.is_ok(), is_accepted, "{networks}");
    }
}
