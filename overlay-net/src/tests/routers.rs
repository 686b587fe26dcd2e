//! Containers with `NET_ADMIN`, which route for their neighbors and take further addresses.

use std::net::IpAddr;

use super::machine::{HOST, HOST_IP, HOST_IP6, Machine, endpoint, on_a_machine};
use crate::EndpointSpec;
use crate::link::netns::Namespaces;
use crate::link::requests::Requests;
use crate::link::{Links, sysctl};

/// Changes the interface `eth0` of a container.
fn configure(machine: &Machine, name: &str, change: impl FnOnce(&mut Requests, u32) + Send) {
    let work = || {
        let (mut links, mut requests) = (Links::open().unwrap(), Requests::default());
        change(&mut requests, links.get("eth0")?.index);
        links.apply(requests)
    };
    Namespaces::new(machine.run_dir())
        .within(name, work)
        .unwrap();
}

fn add_addresses(machine: &Machine, name: &str, addresses: &[&str]) {
    configure(machine, name, |requests, eth0| {
        for address in addresses {
            let address: IpAddr = address.parse().unwrap();
            requests.address(eth0, address.into(), false);
        }
    });
}

/// Starts the container `app` at 10.1.0.10, and the router `vpn` at 10.1.0.50.
async fn app_and_router(machine: &Machine) {
    machine.network(1).await;
    machine.container("app", &[1], 10).await;
    machine.net.create_netns("vpn").await.unwrap();
    let router = EndpointSpec {
        is_router: true,
        ..endpoint(1, 0, 50)
    };
    machine.net.attach("vpn", &[router]).await.unwrap();
    machine.serve("vpn", "vpn", 80);
}

#[test]
fn a_container_routes_for_its_neighbors_and_the_host() {
    for bridge_filter in ["0", "1"] {
        on_a_machine(async move |machine| {
            sysctl::write_if_known("net/bridge/bridge-nf-call-iptables", bridge_filter).unwrap();
            app_and_router(machine).await;
            add_addresses(machine, "vpn", &["10.8.0.1"]);
            let tunnel = "10.8.0.0/24".parse().unwrap();
            let router = Some("10.1.0.50".parse().unwrap());
            configure(machine, "app", |requests, eth0| {
                requests.route(tunnel, router, eth0, None);
            });
            assert_eq!(machine.ask("app", "10.8.0.1:80").await, "vpn 10.1.0.10");

            let (mut links, mut requests) = (Links::open().unwrap(), Requests::default());
            let mut addresses = links.addresses().unwrap().into_iter();
            let bridge = addresses.find(|(_, address)| address.to_string() == "10.1.0.1");
            requests.route(tunnel, router, bridge.unwrap().0, None);
            links.apply(requests).unwrap();
            assert_eq!(machine.ask(HOST, "10.8.0.1:80").await, "vpn 10.1.0.1");
        });
    }
}

#[test]
fn a_router_has_a_free_address_until_a_container_gets_it() {
    on_a_machine(async |machine| {
        app_and_router(machine).await;
        add_addresses(machine, "vpn", &["10.1.0.99", "fd10:1::99"]);
        assert_eq!(machine.ask("app", "10.1.0.99:80").await, "vpn 10.1.0.10");
        // A bridge has no link-local address, from which it could search for the neighbor.
        configure(machine, "app", |requests, eth0| {
            requests.route("fd10:1::99/128".parse().unwrap(), None, eth0, None);
        });
        assert_eq!(
            machine.ask("app", "[fd10:1::99]:80").await,
            "vpn fd10:1::10"
        );
        machine.container("late", &[1], 99).await;
        assert_eq!(machine.ask("app", "10.1.0.99:80").await, "late 10.1.0.10");
    });
}

#[test]
fn a_router_cannot_impersonate_a_container_or_the_host() {
    on_a_machine(async |machine| {
        app_and_router(machine).await;
        machine.network(2).await;
        machine.container("neighbor", &[1], 11).await;
        machine.container("stranger", &[2], 12).await;
        let server = machine.udp("app", "[::]:5000".parse().unwrap());
        for (to, free, taken) in [
            (
                "10.1.0.10",
                "10.8.0.1",
                ["10.1.0.11", "10.2.0.12", "10.2.0.1", HOST_IP],
            ),
            (
                "fd10:1::10",
                "fd08::1",
                ["fd10:1::11", "fd10:2::12", "fd10:2::1", HOST_IP6],
            ),
        ] {
            let to: IpAddr = to.parse().unwrap();
            // Both the way through the host and the direct one.
            for is_direct in [false, true] {
                if is_direct {
                    configure(machine, "vpn", |requests, eth0| {
                        requests.route(to.into(), None, eth0, None);
                    });
                }
                // The first packet finds the neighbor. Later ones keep their order, so a forged one would come first.
                for forged in [None].into_iter().chain(taken.map(Some)) {
                    for from in forged.into_iter().chain([free]) {
                        add_addresses(machine, "vpn", &[from]);
                        let socket =
                            machine.udp("vpn", (from.parse::<IpAddr>().unwrap(), 0).into());
                        socket.send_to(from.as_bytes(), (to, 5000)).await.unwrap();
                    }
                    let mut packet = [0; 64];
                    let received = server.recv_from(&mut packet);
                    let received =
                        tokio::time::timeout(std::time::Duration::from_secs(5), received);
                    let (length, _) = received.await.expect("a free address works").unwrap();
                    assert_eq!(String::from_utf8_lossy(&packet[..length]), free);
                }
            }
        }
    });
}
