//! Unsupported attributes are refused with their location, and no attribute is ignored silently.

use compose_spec::{Support, Target, check_support, render, support};

use crate::support::load_fixture;

fn unsupported(fixture: &str, target: Target) -> String {
    let loaded = load_fixture(fixture, |request| request.target = target);
    assert!(
        !loaded.has_errors(),
        "{}",
        render(&loaded.diagnostics, &loaded.sources, false)
    );
    render(&check_support(&loaded), &loaded.sources, false)
}

fn places(text: &str) -> Vec<&str> {
    text.lines()
        .filter_map(|line| line.trim().strip_prefix("--> "))
        .collect()
}

#[test]
fn supported_attributes_are_accepted() {
    let text = unsupported(
        "services:\n  web:\n    image: a\n    command: x\n    ports: ['80:80']\n    networks: {n: {aliases: [x]}}\n    healthcheck: {test: x}\n    deploy: {replicas: 2, endpoint_mode: vip}\n    security_opt: ['no-new-privileges:true', seccomp=unconfined]\n    volumes: ['vol:/v', './b:/b:ro']\n    x-mine: 1\nnetworks: {n: {driver: bridge}}\nvolumes: {vol: }\n",
        Target::Node,
    );
    assert_eq!(text, "");
}

#[test]
fn unsupported_attributes_are_refused_with_their_location() {
    let text = unsupported(
        "services:\n  web:\n    image: a\n    isolation: hyperv\n    security_opt: [label=user:x]\n    credential_spec: {file: x}\n",
        Target::Node,
    );
    assert_eq!(
        places(&text),
        ["compose.yaml:4:5", "compose.yaml:5:20", "compose.yaml:6:5"]
    );
    assert!(
        text.contains("`services.web.isolation` is not supported"),
        "{text}"
    );
}

#[test]
fn an_unsupported_attribute_is_accepted_if_its_value_asks_for_nothing() {
    for (attribute, off, on) in [
        ("build: {provenance: VALUE}", "false", "mode=max"),
        ("build: {sbom: VALUE}", "'false'", "true"),
        ("build: {isolation: VALUE}", "default", "hyperv"),
        ("isolation: VALUE", "default", "process"),
        ("cpu_count: VALUE", "0", "2"),
        ("cpu_percent: VALUE", "0", "50"),
    ] {
        let check = |value: &str| {
            let attribute = attribute.replace("VALUE", value);
            let file = format!("services:\n  web:\n    image: a\n    {attribute}\n");
            unsupported(&file, Target::Node)
        };
        assert_eq!(check(off), "", "{attribute}");
        assert!(check(on).contains("is not supported"), "{attribute}");
    }
}

#[test]
fn unknown_values_are_refused() {
    let text = unsupported(
        "services:\n  web:\n    image: a\n    restart: wat\n    deploy:\n      endpoint_mode: wat\n    ports:\n      - target: 70000\n      - {target: 80, protocol: icmp}\n      - {target: 81, mode: wat}\n      - {target: 82, published: wat}\n",
        Target::Node,
    );
    let lines =
        ["4:14", "6:22", "8:17", "9:32", "10:28", "11:33"].map(|at| format!("compose.yaml:{at}"));
    assert_eq!(places(&text), lines);
}

#[test]
fn podmans_keep_id_gets_its_replacement() {
    let text = unsupported(
        "services:\n  web: {image: a, userns_mode: keep-id}\n",
        Target::Node,
    );
    assert!(
        text.contains("instead of `keep-id`, set `user` to your own"),
        "{text}"
    );
}

#[test]
fn a_cluster_asks_for_more_than_a_node() {
    let fixture = "services:\n  web: {build: ., volumes: ['./conf:/conf', 'data:/data'], cpuset: '0'}\n  db: {provider: {type: x}}\nvolumes:\n  data:\n";
    let loaded = load_fixture(fixture, |request| request.target = Target::Cluster);
    let found: Vec<_> = loaded
        .requirements
        .iter()
        .map(|found| (found.attribute.as_str(), found.support.is_refused()))
        .collect();
    let expect = [
        ("services.web.cpuset", false),
        ("services.db.provider", true),
    ];
    assert_eq!(found, expect);
    assert!(matches!(
        support("services.*.image", Target::Cluster),
        Some(Support::Supported)
    ));
    assert_eq!(support("services.*.wat", Target::Node), None);
}

#[test]
fn an_overlay_network_is_a_bridge_without_encryption() {
    let check = |network: &str| {
        let fixture = format!(
            "services: {{web: {{image: a, networks: [n]}}}}\nnetworks: {{n: {{{network}}}}}"
        );
        unsupported(&fixture, Target::Cluster)
    };
    assert_eq!(check("driver: overlay, attachable: true"), "");
    assert!(check("driver: weave").contains("not supported yet"));
    assert_eq!(check("driver: overlay, driver_opts: {encrypted: ''}"), "");
}

#[test]
fn unsupported_attributes_of_a_build_are_rejected() {
    let check = |service: &str| {
        let fixture = format!("services: {{web: {{{service}}}}}");
        unsupported(&fixture, Target::Node)
    };
    assert_eq!(check("build: {context: ., args: {A: b}}"), "");
    assert!(check("build: {context: ., sbom: true}").contains("not supported yet"));
    assert!(check("image: a, build: {context: ., sbom: true}").contains("not supported yet"));
    assert_eq!(check("image: a, build: {context: ., privileged: true}"), "");
}

#[test]
fn disabled_services_are_not_checked() {
    let fixture = "services: {web: {image: a}, tool: {image: a, isolation: x, profiles: [dev]}}";
    assert_eq!(unsupported(fixture, Target::Node), "");
}

#[test]
fn default_values_of_unsupported_attributes_are_accepted() {
    let fixture = "services: {web: {image: a, privileged: false, deploy: {mode: replicated}, storage_opt: {}}}";
    assert_eq!(unsupported(fixture, Target::Node), "");
}
