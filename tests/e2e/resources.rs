//! `orc network` and `orc volume`, and volumes and networks that several stacks use.

use crate::support::Machine;

fn names(machine: &Machine, args: &[&str]) -> Vec<String> {
    machine.orc(args).ok().lines().map(str::to_owned).collect()
}

/// Checks what `orc network inspect` prints for `lan`.
fn check_inspect(machine: &Machine) {
    let inspected = machine
        .orc(&["network", "inspect", "lan"])
        .exits(0)
        .json()
        .remove(0);
    let pool = &inspected["IPAM"]["Config"][0];
    assert_eq!(
        (pool["Subnet"].as_str(), pool["Gateway"].as_str()),
        (Some("10.77.3.0/24"), Some("10.77.3.9"))
    );
    let containers = inspected["Containers"].as_object().expect("an object");
    assert!(
        containers
            .values()
            .any(|member| member["IPv4Address"] == "10.77.3.80/24"),
        "{inspected}"
    );
    let format = "{{range .IPAM.Config}}{{.Subnet}}{{end}} {{.Labels.a}}";
    assert_eq!(
        machine
            .orc(&["network", "inspect", "-f", format, "lan"])
            .ok(),
        "10.77.3.0/24 b"
    );
    machine
        .orc(&["network", "inspect", "nowhere"])
        .exits(1)
        .says("network `nowhere` does not exist");
}

#[test]
fn a_network_created_by_hand_serves_external_networks_until_it_is_removed() {
    let machine = Machine::new("network-by-hand");
    machine.compose(
        "
services:
  web: {image: orc/demo, command: [demo, serve], networks: [lan]}
  client: {image: orc/demo, command: [demo, sleep], networks: {lan: {ipv4_address: 10.77.3.80}}}
networks: {lan: {external: true, name: lan}}
",
    );
    machine
        .orc(&["up", "-d"])
        .exits(1)
        .says("external network `lan`")
        .says("orc network create lan");
    let create = [
        "network",
        "create",
        "--subnet",
        "10.77.3.0/24",
        "--gateway",
        "10.77.3.9",
    ];
    machine
        .orc(
            &[
                &create[..],
                &["--ip-range", "10.77.3.128/25", "--label", "a=b", "lan"],
            ]
            .concat(),
        )
        .ok();
    machine.orc(&["up", "-d"]).ok();
    machine
        .orc(&["exec", "-T", "client", "demo", "get", "http://web/"])
        .exits(0)
        .says("hello from");

    check_inspect(&machine);
    machine
        .orc(&["network", "rm", "lan"])
        .exits(1)
        .says("service `client`")
        .says("service `web`");
    machine.orc(&["down", "-t", "1"]).ok();
    assert_eq!(
        names(&machine, &["network", "ls", "-q"]),
        ["lan"],
        "it survives the stack"
    );
    assert_eq!(machine.orc(&["ls", "-aq"]).ok(), "", "it is not a stack");
    machine.orc(&["engine", "stop"]).ok();
    assert_eq!(
        names(&machine, &["network", "ls", "-q", "--filter", "label=a"]),
        ["lan"]
    );
    assert_eq!(machine.orc(&["network", "rm", "lan"]).ok(), "lan");
    machine
        .orc(&["network", "rm", "lan"])
        .exits(1)
        .says("no network `lan`");
    machine.orc(&["network", "rm", "-f", "lan"]).ok();
    machine.leaves_nothing();
}

#[test]
fn network_create_refuses_duplicate_names_and_unusable_subnets() {
    let machine = Machine::new("network-refused");
    machine.compose("services: {box: {image: orc/demo, command: [demo, sleep]}}\n");
    machine
        .orc(&["network", "create", "--subnet", "10.77.3.0/24", "lan"])
        .ok();
    machine
        .orc(&["network", "create", "lan"])
        .exits(1)
        .says("network `lan` already exists");
    machine
        .orc(&["network", "create", "--subnet", "10.77.0.0/16", "wide"])
        .exits(1)
        .says("overlaps");
    machine
        .orc(&["network", "create", "--subnet", "10.78.0.0/31", "tiny"])
        .exits(1)
        .says("too small");
    machine
        .orc(&["network", "create", "--gateway", "10.78.0.1", "x"])
        .exits(1)
        .says("no subnet contains");
    machine.orc(&["network", "rm", "lan"]).ok();
    machine.leaves_nothing();
}

#[test]
fn a_network_keeps_what_its_flags_say() {
    let machine = Machine::new("network-flags");
    machine.compose(
        "
services: {box: {image: orc/demo, command: [demo, serve], ports: ['8080:80'], networks: [inner]}}
networks: {inner: {external: true}}
",
    );
    let outside = machine.outside();
    outside.serve("198.51.100.2:7000");
    machine
        .orc(&[
            "network",
            "create",
            "--internal",
            "--ipv6",
            "--attachable",
            "inner",
        ])
        .ok();
    machine.orc(&["up", "-d"]).ok();
    assert_ne!(
        machine
            .orc(&[
                "exec",
                "-T",
                "box",
                "demo",
                "get",
                "http://198.51.100.2:7000/"
            ])
            .code,
        0
    );
    let addresses = machine
        .orc(&["exec", "-T", "box", "demo", "cat", "/proc/net/if_inet6"])
        .ok()
        .to_owned();
    assert!(
        addresses.lines().any(|line| line.starts_with("fd")),
        "{addresses}"
    );
    let fields = "{{.Name}} {{.Driver}} {{.Internal}} {{.IPv6}}";
    assert_eq!(
        machine.orc(&["network", "ls", "--format", fields]).ok(),
        "inner bridge true true"
    );
    machine
        .orc(&["network", "prune", "-f"])
        .exits(0)
        .says("no unused networks");
    machine.orc(&["down", "-t", "1"]).ok();
    machine
        .orc(&["network", "create", "--label", "keep", "kept"])
        .ok();
    assert_eq!(
        machine
            .orc(&["network", "prune", "-f", "--filter", "label!=keep"])
            .ok(),
        "inner"
    );
    machine.orc(&["network", "prune"]).exits(1);
    machine.orc(&["network", "rm", "kept"]).ok();
    machine.leaves_nothing();
}

#[test]
fn a_volume_created_by_hand_keeps_its_data_until_it_is_removed() {
    let machine = Machine::new("volume-by-hand");
    machine.compose(
        "
services: {box: {image: orc/demo, command: [demo, sleep], volumes: ['data:/data']}}
volumes: {data: {external: true, name: kept}}
",
    );
    machine
        .orc(&["up", "-d"])
        .exits(1)
        .says("external volume `kept`")
        .says("orc volume create kept");
    assert_eq!(
        machine
            .orc(&["volume", "create", "--label", "tier=db", "kept"])
            .ok(),
        "kept"
    );
    let mountpoint = machine
        .orc(&["volume", "inspect", "-f", "{{.Mountpoint}}", "kept"])
        .ok()
        .to_owned();
    machine.orc(&["up", "-d"]).ok();
    machine
        .orc(&["exec", "-T", "box", "demo", "write", "/data/x", "words"])
        .ok();
    machine
        .orc(&["volume", "rm", "kept"])
        .exits(1)
        .says("volume `kept` is used by service `box` of stack");
    machine.orc(&["down", "-v", "-t", "1"]).ok();
    machine.orc(&["up", "-d"]).ok();
    machine
        .orc(&["exec", "-T", "box", "demo", "cat", "/data/x"])
        .exits(0)
        .says("words");
    assert_eq!(machine.shell(&format!("cat {mountpoint}/x")).ok(), "words");
    machine.orc(&["down", "-t", "1"]).ok();

    let anonymous = machine.orc(&["volume", "create"]).ok().to_owned();
    assert_eq!(
        names(
            &machine,
            &["volume", "ls", "-q", "--filter", "label=tier=db"]
        ),
        ["kept"]
    );
    machine
        .orc(&["volume", "prune", "-f"])
        .exits(0)
        .says(&anonymous)
        .says("`--all`");
    assert_eq!(names(&machine, &["volume", "ls", "-q"]), ["kept"]);
    assert_eq!(
        machine.orc(&["volume", "prune", "-f", "--all"]).ok(),
        "kept"
    );
    assert!(
        machine.shell(&format!("cat {mountpoint}/x")).code != 0,
        "the data is deleted"
    );
    machine
        .orc(&["volume", "rm", "kept"])
        .exits(1)
        .says("no volume `kept`");
    machine.leaves_nothing();
}

#[test]
fn volume_create_accepts_an_existing_volume_but_no_other_options() {
    let machine = Machine::new("volume-refused");
    machine.compose("services: {box: {image: orc/demo, command: [demo, sleep]}}\n");
    machine.orc(&["volume", "create", "kept"]).ok();
    assert_eq!(
        machine.orc(&["volume", "create", "kept"]).ok(),
        "kept",
        "as in Docker"
    );
    machine
        .orc(&[
            "volume",
            "create",
            "-o",
            "type=tmpfs",
            "-o",
            "device=tmpfs",
            "kept",
        ])
        .exits(1);
    machine
        .orc(&["volume", "create", "../x"])
        .exits(1)
        .says("not a valid volume name");
    machine.orc(&["volume", "rm", "kept"]).ok();
    machine.leaves_nothing();
}

#[test]
fn volumes_and_networks_with_a_name_are_shared_between_stacks_with_a_warning() {
    let machine = Machine::new("shared-by-name");
    machine.compose(
        "
services: {box: {image: orc/demo, command: [demo, serve], volumes: ['data:/data']}}
volumes: {data: {name: common-data}}
networks: {default: {name: common-net}}
",
    );
    let orc = |stack: &str, args: &[&str]| {
        machine.orc(&[&["-p", stack, "-f", "compose.yaml"], args].concat())
    };
    orc("first", &["up", "-d"]).exits(0).never_says("is shared");
    orc(
        "first",
        &["exec", "-T", "box", "demo", "write", "/data/x", "words"],
    )
    .ok();
    let second = orc("second", &["up", "-d"]);
    second
        .exits(0)
        .says("volume `common-data` was created by stack `first`")
        .says("network `common-net`");
    orc("second", &["exec", "-T", "box", "demo", "cat", "/data/x"])
        .exits(0)
        .says("words");
    orc(
        "second",
        &["exec", "-T", "box", "demo", "get", "http://first-box-1/"],
    )
    .exits(0)
    .says("hello from");

    orc("first", &["down", "-v", "-t", "1"])
        .exits(0)
        .says("volume `common-data` is kept: service `box` of stack `second` uses it");
    orc("second", &["up", "-d", "--force-recreate", "-t", "1"]).ok();
    orc("second", &["exec", "-T", "box", "demo", "cat", "/data/x"])
        .exits(0)
        .says("words");
    orc("second", &["down", "-v", "-t", "1"]).ok();
    assert_eq!(
        machine.orc(&["volume", "ls", "-q"]).ok(),
        "",
        "no stack uses it"
    );
    assert_eq!(machine.orc(&["network", "ls", "-q"]).ok(), "");
    machine.leaves_nothing();
}
