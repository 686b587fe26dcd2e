//! References must be defined, and attributes must not conflict.

use crate::support::{refused, web_refused};

#[test]
fn references_must_lead_somewhere() {
    web_refused("depends_on: [db]", "depends on `db`, which is not defined");
    web_refused("networks: [n]", "is in network `n`, which is not defined");
    web_refused(
        "volumes: ['vol:/v']",
        "mounts volume `vol`, which is not defined",
    );
    web_refused("secrets: [s]", "uses secret `s`, which is not defined");
    web_refused("configs: [c]", "uses config `c`, which is not defined");
    web_refused("models: [m]", "uses model `m`, which is not defined");
    web_refused("links: [db]", "depends on `db`, which is not defined");
    web_refused(
        "network_mode: 'service:db'",
        "depends on `db`, which is not defined",
    );
}

#[test]
fn services_need_something_to_run() {
    refused(
        "services: {web: {hostname: a}}",
        "has neither `image` nor `build`",
    );
}

#[test]
fn dependency_cycles_are_refused() {
    refused(
        "services: {a: {image: i, depends_on: [a]}}",
        "dependency cycle: a -> a",
    );
    refused(
        "services: {a: {image: i, links: [b]}, b: {image: i, network_mode: 'service:c'}, c: {image: i, volumes_from: [a]}}",
        "dependency cycle: a -> b -> c -> a",
    );
}

#[test]
fn attributes_that_say_the_same_must_agree() {
    web_refused(
        "scale: 2, deploy: {replicas: 3}",
        "`scale` is 2, but `deploy.replicas` is 3",
    );
    web_refused(
        "cpus: 1, deploy: {resources: {limits: {cpus: 2}}}",
        "`cpus` is 1",
    );
    web_refused(
        "mem_limit: 1k, deploy: {resources: {limits: {memory: 2k}}}",
        "`mem_limit` is 1024",
    );
    web_refused(
        "pids_limit: 1, deploy: {resources: {limits: {pids: 2}}}",
        "`pids_limit` is 1",
    );
    web_refused(
        "network_mode: host, networks: [default]",
        "cannot be used together",
    );
    web_refused(
        "network_mode: 'container:x', ports: ['80:80']",
        "`ports` and `network_mode: container:x`",
    );
    web_refused(
        "network_mode: 'container:x', hostname: a",
        "`hostname` and `network_mode: container:x`",
    );
    web_refused(
        "uts: host, hostname: a",
        "`hostname` and `uts: host` cannot be used together",
    );
    web_refused(
        "container_name: one, scale: 2",
        "cannot share one `container_name`",
    );
}

#[test]
fn a_shared_network_conflicts_only_with_what_docker_refuses() {
    let fixture = |attribute: &str| {
        format!(
            "services: {{vpn: {{image: i}}, web: {{image: i, network_mode: 'service:vpn', {attribute}}}}}"
        )
    };
    for attribute in [
        "dns_search: a.example",
        "dns_opt: [use-vc]",
        "domainname: a.example",
    ] {
        let text = crate::support::findings(&fixture(attribute));
        assert!(!text.contains("error:"), "{text}");
    }
    refused(
        &fixture("dns: 1.1.1.1"),
        "`dns` and `network_mode: service:vpn`",
    );
}

#[test]
fn network_attributes_without_effect_cause_a_warning() {
    for (mode, instead) in [
        ("host", "with host networking"),
        ("none", "its only network interface is loopback"),
    ] {
        let web = format!(
            "{{image: i, network_mode: {mode}, ports: ['80:80'], mac_address: '02:42:ac:11:00:02'}}"
        );
        let text = crate::support::findings(&format!("services: {{web: {web}}}"));
        for attribute in ["ports", "mac_address"] {
            let expected = format!(
                "warning: service `web`: `{attribute}` has no effect with `network_mode: {mode}`"
            );
            assert!(
                text.contains(&expected) && text.contains(instead) && !text.contains("error:"),
                "{text}"
            );
        }
    }
}

#[test]
fn name_servers_have_no_effect_without_any_network() {
    let warns = |mode: &str| {
        let web =
            format!("{{image: i, network_mode: {mode}, dns: 1.1.1.1, dns_search: a.example}}");
        let text = crate::support::findings(&format!("services: {{web: {web}}}"));
        ["`dns`", "`dns_search`"]
            .iter()
            .all(|attribute| text.contains(attribute))
    };
    assert_eq!((warns("none"), warns("host")), (true, false));
}

#[test]
fn attributes_that_another_one_disables_cause_a_warning() {
    let check = |web: &str, expected: &str| {
        let text = crate::support::findings(&format!("services: {{web: {{image: i, {web}}}}}"));
        assert_eq!(text.contains("warning:"), !expected.is_empty(), "{text}");
        assert!(
            text.contains(expected) && !text.contains("error:"),
            "{text}"
        );
    };
    check(
        "volumes: [{type: bind, source: ., target: /v, volume: {subpath: a}}]",
        "`volume` has no effect on the mount at `/v`",
    );
    check(
        "volumes: [{type: tmpfs, target: /v, bind: {propagation: rslave}}]",
        "`bind` has no effect on the mount at `/v`",
    );
    check(
        "volumes: [{type: tmpfs, target: /v, tmpfs: {size: 1m}}, .:/w]",
        "",
    );
    check(
        "memswap_limit: 1g",
        "`memswap_limit` has no effect without `mem_limit`",
    );
    check(
        "memswap_limit: 1g, deploy: {resources: {limits: {memory: 1g}}}",
        "",
    );
    check("memswap_limit: -1", "");
    check(
        "restart: always, deploy: {restart_policy: {condition: none}}",
        "`restart: always` is ignored",
    );
    check(
        "restart: 'on-failure:3', deploy: {restart_policy: {condition: on-failure}}",
        "",
    );
}

#[test]
fn limits_that_cannot_be_kept_are_refused() {
    web_refused(
        "mem_limit: 64m, memswap_limit: 32m",
        "below the memory limit of 67108864 bytes",
    );
    web_refused(
        "ulimits: {nofile: {soft: 5, hard: 4}}",
        "the soft limit of `nofile` is above its hard limit, 4",
    );
    web_refused(
        "ulimits: {nofile: {soft: -1, hard: 4}}",
        "the soft limit of `nofile` is above its hard limit, 4",
    );
}

#[test]
fn names_and_targets_are_unique() {
    let twins = "services: {a: {image: i, container_name: cc}, b: {image: i, container_name: cc}}";
    for (services, errors) in [(vec![], 1), (vec!["a".to_owned()], 0)] {
        let loaded = crate::support::load_fixture(twins, |request| request.services = services);
        assert_eq!(
            (loaded.has_errors(), loaded.unstartable.len()),
            (false, errors)
        );
    }
    web_refused("tmpfs: [/t], volumes: [/t]", "has two mounts at `/t`");
}

#[test]
fn builds_must_make_sense() {
    refused(
        "services: {web: {build: {dockerfile: a, dockerfile_inline: b}}}",
        "cannot be used together",
    );
    refused(
        "services: {web: {platform: linux/arm64, build: {platforms: [linux/amd64]}}}",
        "does not contain `linux/arm64`",
    );
    refused(
        "services: {web: {build: {additional_contexts: {x: 'service:y'}}}}",
        "needs `y`, which has no `build`",
    );
}

#[test]
fn references_to_an_invalid_definition_are_not_reported() {
    let text = crate::support::findings(
        "services: {web: {image: a, volumes: ['vol:/v']}}\nvolumes: {vol: 5}",
    );
    assert_eq!(text.matches("error:").count(), 1, "{text}");
}

#[test]
fn a_service_alone_can_depend_on_nothing() {
    refused(
        "services: {web: {image: a, depends_on: [db]}}",
        "no other service is defined",
    );
}

#[test]
fn users_beyond_the_kernels_range_are_refused() {
    for attribute in [
        "user: '4294967295'",
        "user: '2147483648'",
        "user: 'app:4294967295'",
        "group_add: [staff, '4294967295']",
        "post_start: [{command: [a], user: '4294967295'}]",
        "pre_stop: [{command: [a], user: '99999999999999999999'}]",
    ] {
        web_refused(attribute, "is not a valid user or group ID");
    }
    for attribute in ["uid", "gid"] {
        let web = format!("{{image: i, secrets: [{{source: s, {attribute}: '4294967295'}}]}}");
        refused(
            &format!("services: {{web: {web}}}\nsecrets: {{s: {{file: f}}}}"),
            "is not a valid user or group ID",
        );
    }
}

#[test]
fn a_service_that_can_trace_the_start_of_another_causes_a_warning() {
    let check = |cap: &str, expected: bool| {
        let text = crate::support::findings(&format!(
            "services: {{app: {{image: i, cap_add: [{cap}]}}, web: {{image: i, pid: 'service:app'}}}}"
        ));
        assert_eq!(
            text.contains("`app` can become root on this host"),
            expected,
            "{text}"
        );
    };
    check("SYS_PTRACE", true);
    check("CAP_SYS_PTRACE", true);
    check("NET_ADMIN", false);
}
