//! The targets of names and published ports.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use ::core::net::IpAddr;
use cluster::view::{Assignments, PublishedPort, ServiceEndpoints, TaskEndpoint};
use cluster::{Addresses, NetworkName, NodeId, ServiceKey, StackName, TaskId};
use overlay_net::Names;
use serde_json::json;

use super::bench::{Bench, NODE, address, network, network_name};
use crate::core::endpoints::sync::EndpointSync;
use crate::core::endpoints::{LocalStatus, NodeView, dns_view};

/// A service `web` of stack `shop`. Each task is given by its number and whether it runs (`r`), is
/// ready (`R`) or neither (`-`). Those in brackets are on another node.
pub(super) struct Scene {
    pub(super) assigned: Assignments,
    pub(super) local: BTreeMap<TaskId, LocalStatus>,
}

pub(super) fn scene(tasks: &str) -> Scene {
    let mut scene = Scene {
        assigned: Assignments::default(),
        local: BTreeMap::new(),
    };
    scene.assigned.networks.insert(network_name(), network());
    let mut endpoints = ServiceEndpoints {
        aliases: BTreeMap::from([(network_name(), BTreeSet::from(["www".to_owned()]))]),
        ..ServiceEndpoints::default()
    };
    for word in tasks.split_whitespace() {
        let elsewhere = word.starts_with('(');
        let word = word.trim_matches(['(', ')']);
        let (number, state) = word.split_at(word.len() - 1);
        let number: u64 = number.parse().unwrap();
        let local = LocalStatus {
            running: state != "-",
            ready: state == "R",
        };
        let id = TaskId(number);
        if !elsewhere {
            scene.local.insert(id, local);
        }
        let endpoint = TaskEndpoint {
            encrypted: Vec::new(),
            lans: Vec::new(),
            is_doubted: false,
            is_withheld: false,
            slot: u32::try_from(number).unwrap(),
            node: if elsewhere { NodeId(2) } else { NODE },
            container_name: format!("shop-web-{number}"),
            host_names: vec!["front.example.org".to_owned(), "front".to_owned()],
            addresses: BTreeMap::from([(
                network_name(),
                Addresses {
                    v4: Some(address(number)),
                    v6: None,
                },
            )]),
            // The agent uses its own status instead of this one.
            running: local.running || !elsewhere,
            ready: local.ready || !elsewhere,
        };
        endpoints.tasks.insert(id, endpoint);
    }
    scene.assigned.services.insert(web(), endpoints);
    scene
}

fn task(compose: serde_json::Value) -> cluster::Task {
    Bench::new().task("web", 1, compose).clone()
}

fn web() -> ServiceKey {
    ServiceKey::new(&StackName("shop".into()), "web")
}

impl Scene {
    pub(super) fn service(&mut self) -> &mut ServiceEndpoints {
        self.assigned.services.get_mut(&web()).unwrap()
    }

    pub(super) fn look<R>(&self, look: impl FnOnce(&NodeView<'_>) -> R) -> R {
        let networks = BTreeSet::from([network_name()]);
        look(&NodeView {
            unreachable: &BTreeSet::new(),
            weights: &Default::default(),
            assigned: &self.assigned,
            node: NODE,
            local: &self.local,
            networks: &networks,
        })
    }

    fn names(&self) -> Names {
        let mut all = self.look(|view| view.names(&web()));
        assert!(all.keys().eq([&network_name()]));
        all.remove(&network_name()).unwrap()
    }

    /// Host names are in brackets.
    #[track_caller]
    fn check_names(&self, expected: &str) {
        let (names, mut seen) = (self.names(), String::new());
        assert_eq!(names.group.as_deref(), Some("shop"));
        for (name, addresses) in &names.names {
            writeln!(seen, "{name} {}", list(addresses)).unwrap();
        }
        for (name, addresses) in &names.host_names {
            writeln!(seen, "({name}) {}", list(addresses)).unwrap();
        }
        for (address, name) in &names.reverse {
            writeln!(seen, "{address} is {name}").unwrap();
        }
        let expected: String = expected
            .lines()
            .map(|line| format!("{}\n", line.trim()))
            .collect();
        assert_eq!(seen, expected);
    }

    #[track_caller]
    fn check_meaning(&self, name: &str, expected: &str) {
        let found = self.names().names.get(name).map(list);
        assert_eq!(found.unwrap_or_default(), expected, "{name}");
    }
}

/// Returns the last parts of the addresses.
pub(super) fn list<'a>(addresses: impl IntoIterator<Item = &'a IpAddr>) -> String {
    let last = |address: &IpAddr| {
        address
            .to_string()
            .rsplit('.')
            .next()
            .unwrap_or_default()
            .to_owned()
    };
    addresses
        .into_iter()
        .map(last)
        .collect::<Vec<_>>()
        .join(" ")
}

#[test]
fn services_and_tasks_have_names() {
    scene("1R 2r").check_names(
        "000000000000 2 3
         shop-web-1 2
         shop-web-2 3
         tasks.web 2 3
         web 2
         web.shop 2
         www 2
         (front) 2 3
         (front.example.org) 2 3
         (shop_web) 2
         (tasks.shop_web) 2 3
         10.0.0.2 is shop-web-1.shop_default
         10.0.0.3 is shop-web-2.shop_default",
    );
}

#[test]
fn a_name_resolves_to_ready_tasks_or_all_running_ones() {
    for (tasks, web, all) in [
        ("1R 2R", "2 3", "2 3"),
        ("1R 2r 3-", "2", "2 3"),
        ("1r 2r 3-", "2 3", "2 3"),
        ("1- 2-", "", ""),
        ("1r (2R)", "3", "2 3"),
        ("1- (2r)", "3", "3"),
    ] {
        let scene = scene(tasks);
        scene.check_meaning("web", web);
        scene.check_meaning("tasks.web", all);
    }
}

#[test]
fn a_name_resolves_to_the_virtual_address() {
    let mut scene = scene("1R 2R");
    let vip: IpAddr = "10.0.0.200".parse().unwrap();
    scene.service().vips.insert(network_name(), vip);
    scene.check_meaning("web", "200");
    scene.check_meaning("www", "200");
    scene.check_meaning("tasks.web", "2 3");
    let balance = scene.look(|view| view.balancer());
    assert_eq!(list(&balance.vips[&vip].backends), "2 3");
}

#[test]
fn a_virtual_address_needs_its_network() {
    let mut scene = scene("1R");
    scene
        .service()
        .vips
        .insert(NetworkName("other".into()), "10.9.0.200".parse().unwrap());
    assert!(scene.look(|view| view.balancer()).vips.is_empty());
}

#[track_caller]
pub(super) fn check_port(scene: &mut Scene, slot: Option<u32>, expected: &str) {
    let port = PublishedPort {
        host_ip: None,
        host_port: 8080,
        protocol: "tcp".into(),
        target: 80,
        slot,
    };
    scene.service().ports = vec![port];
    let balance = scene.look(|view| view.balancer());
    assert_eq!(list(&balance.published[0].backends), expected);
}

#[test]
fn a_published_port_has_the_same_targets_as_the_name() {
    check_port(&mut scene("1R 2r"), None, "2");
    check_port(&mut scene("1r 2r"), None, "2 3");
    check_port(&mut scene("1- 2-"), None, "");
}

#[test]
fn a_port_of_one_slot_never_leads_to_another() {
    check_port(&mut scene("1R 2R"), Some(2), "3");
    check_port(&mut scene("1R 2-"), Some(2), "");
}

#[test]
fn ports_do_not_lead_to_internal_networks() {
    let mut scene = scene("1R");
    let network = scene.assigned.networks.get_mut(&network_name()).unwrap();
    network.spec.compose.internal = true;
    check_port(&mut scene, None, "");
}

#[test]
fn an_update_has_only_the_names_that_changed() {
    let (mut scene, mut sync) = (scene("1R"), EndpointSync::default());
    let (db, endpoints) = (ServiceKey::new(&web().stack, "db"), scene.service().clone());
    scene.assigned.services.insert(db.clone(), endpoints);
    let mut changes = |scene: &Scene| {
        sync.request_update([&web(), &db]);
        let zones = scene.look(|view| sync.update(view)).zones;
        let all = zones.into_values().flatten();
        let word = |(service, names): (String, Option<Names>)| {
            names.map_or("-", |_| "+").to_owned() + &service
        };
        all.map(word).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(changes(&scene), "+shop/db +shop/web");
    assert_eq!(changes(&scene), "");
    scene.service().tasks.clear();
    assert_eq!(changes(&scene), "+shop/web");
    scene.assigned.services.remove(&db);
    assert_eq!(changes(&scene), "-shop/db");
    scene.service().aliases.clear();
    assert_eq!(changes(&scene), "-shop/web");
}

#[test]
fn links_are_aliases_of_services_and_containers() {
    let links = |compose: serde_json::Value| {
        let aliases = dns_view(&task(compose), &BTreeMap::new()).aliases;
        aliases
            .iter()
            .map(|(alias, name)| format!("{alias}={name}"))
            .collect::<Vec<_>>()
            .join(" ")
    };
    assert_eq!(links(json!({"links": ["db", "web:www"]})), "www=web");
    let both = json!({"links": ["db:one"], "external_links": ["other-db-1:two", "other-web-1"]});
    assert_eq!(links(both), "one=db two=other-db-1");
}

#[test]
fn queries_are_forwarded_only_from_external_networks() {
    let isolated = |internal: &[bool]| {
        let mut task = task(json!({"dns": ["192.0.2.53"]}));
        let mut networks = BTreeMap::new();
        let endpoint = task.endpoints.remove(0);
        for (number, internal) in internal.iter().enumerate() {
            let name = NetworkName(format!("n{number}"));
            let mut network = network();
            network.spec.compose.internal = *internal;
            networks.insert(name.clone(), network);
            task.endpoints.push(cluster::Endpoint {
                network: name,
                ..endpoint.clone()
            });
        }
        dns_view(&task, &networks).isolated
    };
    assert!(isolated(&[true]) && isolated(&[true, true]));
    assert!(!isolated(&[false]) && !isolated(&[true, false]));
}

#[test]
fn the_shared_network_has_only_names_for_links() {
    let mut task = task(json!({"links": ["db", "db:store"], "external_links": ["other-db-1:old"]}));
    task.endpoints[0].network = NetworkName::shared();
    let aliases = dns_view(&task, &BTreeMap::new()).aliases;
    let aliases = aliases
        .iter()
        .map(|(alias, name)| format!("{alias}={name}"))
        .collect::<Vec<_>>()
        .join(" ");
    assert_eq!(aliases, "db=#db#shop old=#other-db-1# store=#db#shop");
}
