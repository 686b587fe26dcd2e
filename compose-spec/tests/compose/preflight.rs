//! Values with which no container can start are refused with their location. Values that docker compose can start are
//! accepted.

use compose_spec::{check_support, render};

use crate::support::{load_fixture, unwrapped};

/// Returns the errors that `up` reports about attributes of a service.
fn refusals(attributes: &str) -> String {
    let fixture = format!("services:\n  web: {{image: a, {attributes}}}\n");
    let loaded = load_fixture(&fixture, |_| {});
    assert!(
        !loaded.has_errors(),
        "{attributes}: {}",
        render(&loaded.diagnostics, &loaded.sources, false)
    );
    unwrapped(&render(&check_support(&loaded), &loaded.sources, false))
}

fn check(attributes: &str, expect: &str) {
    let found = refusals(attributes);
    assert!(
        found.contains(expect),
        "{attributes}: {found:?} does not contain {expect:?}"
    );
    assert!(
        found.contains("--> compose.yaml:2:"),
        "{attributes}: {found}"
    );
}

#[test]
fn values_that_containers_can_start_with_pass() {
    for attributes in [
        "stop_signal: SIGRTMIN+3, stop_grace_period: 0s, working_dir: /srv, init: true",
        "cap_add: [NET_ADMIN, cap_sys_time, all], cap_drop: [ALL]",
        "ulimits: {core: 0, nofile: {soft: 1, hard: 2}, memlock: -1, nproc: 5}",
        "healthcheck: {test: [CMD, x], interval: 0s, timeout: 1ms, start_period: 1m}",
        "healthcheck: {test: [NONE]}",
        "mem_limit: 1g, mem_reservation: 1g, memswap_limit: -1, mem_swappiness: 60, shm_size: 0, pids_limit: -1",
        "mem_limit: 512k",
        "mem_limit: 536870912, mem_reservation: 512",
        "cpus: 0.5, cpu_period: 100000, cpu_quota: -1, cpu_shares: 2, cpuset: '0-1,3'",
        "expose: ['80', '3000-3005', 53/udp, '8080:80'], dns: [1.1.1.1, '::1']",
        "extra_hosts: ['a:10.0.0.1', 'b=[::1]', 'c:host-gateway']",
        "mac_address: '02:42:ac:11:00:02', hostname: box, domainname: example.org",
        "sysctls: {net.core.somaxconn: 1024, kernel.msgmax: 1, fs.mqueue.msg_max: 1}",
        "devices: ['/dev/null:/dev/x:r'], device_cgroup_rules: ['c 1:* rwm']",
        "logging: {driver: json-file, options: {max-size: 10m, max-file: '3', tag: '{{.Name}}', compress: 'true'}}",
        "volumes: ['./a:/a', 'data:/b', '/c'], container_name: a.b-c_d",
        "deploy: {restart_policy: {condition: unless-stopped}}, runtime: runc",
        "cgroup_parent: /system.slice/shop, tmpfs: [/run, '/tmp:size=1m'], environment: {A: b=c}",
        "devices: ['nvidia.com/gpu=all']",
        "blkio_config: {weight: 500}, storage_opt: {size: 10g}, oom_score_adj: -500",
    ] {
        let fixture = format!("services: {{web: {{image: a, {attributes}}}}}\nvolumes: {{data: }}");
        let loaded = load_fixture(&fixture, |_| {});
        let found = render(&check_support(&loaded), &loaded.sources, false);
        assert!(
            loaded.project.is_some() && found.is_empty(),
            "{attributes}: {found}"
        );
    }
}

#[test]
fn invalid_signals_and_paths_are_refused() {
    check(
        "stop_signal: SIGTREM",
        "`services.web.stop_signal` cannot be `SIGTREM`: it is not a signal",
    );
    check("stop_signal: SIGTREM", "did you mean `SIGTERM`?");
    check("stop_signal: '99'", "it is not a signal");
    check("stop_grace_period: -1s", "it is negative");
    check(
        "working_dir: app",
        "a path in a container must begin with `/`",
    );
    check("working_dir: ./app", "write `/app`");
    let drive = refusals("volumes: ['d:/data']");
    assert!(
        drive.contains("cannot be `d:/data`") && !drive.contains("write"),
        "{drive}"
    );
    check(
        "post_start: [{command: x, working_dir: app}]",
        "`services.web.post_start[0].working_dir`",
    );
    check(
        "volumes: ['./a:data']",
        "`services.web.volumes[0].target` cannot be `data`",
    );
    check(
        "volumes: ['./a:/']",
        "the root directory comes from the image",
    );
    check(
        "tmpfs: ['run:size=1m']",
        "`run` is not an absolute path below `/`",
    );
    check(
        "tmpfs: ['/run', '/t:nosuch']",
        "`services.web.tmpfs[1]` cannot be `/t:nosuch`: `nosuch` is not an option of a tmpfs",
    );
    check("tmpfs: '/t:size=big'", "expected a size");
    check(
        "devices: ['/dev/null:x']",
        "`services.web.devices[0].target`",
    );
}

#[test]
fn invalid_names_and_limits_are_refused() {
    check(
        "environment: {a=b: c}",
        "`a=b` is not a valid environment variable name",
    );
    check("cgroup_parent: ../x", "`services.web.cgroup_parent`");
    check(
        "cap_add: [NET_ADMN]",
        "`services.web.cap_add[0]` cannot be `NET_ADMN`: it is not a capability",
    );
    check(
        "cap_drop: [ALL, banana]",
        "`services.web.cap_drop[1]` cannot be `banana`",
    );
    check("ulimits: {nofiles: 5}", "did you mean `nofile`?");
    check("ulimits: {nproc: -5}", "use -1 for no limit");
    check(
        "container_name: 'bad name'",
        "it is not a valid container name",
    );
    check(
        &format!("hostname: {}", "x".repeat(65)),
        "it is longer than 64 bytes",
    );
    check(
        "healthcheck: {test: x, interval: 10us}",
        "`services.web.healthcheck.interval` cannot be `10µs`",
    );
    check(
        "healthcheck: {test: x, timeout: -1s}",
        "it is shorter than 1ms",
    );
    check("healthcheck: {test: [CMD]}", "the command is missing");
    check(
        "devices: ['/dev/a:/dev/a:rx']",
        "expected any of `r`, `w` and `m`",
    );
    check("device_cgroup_rules: ['c 1:3']", "such as `c 1:3 rwm`");
}

#[test]
fn resources_must_be_within_the_bounds_of_the_kernel() {
    check(
        "shm_size: -1",
        "`services.web.shm_size` cannot be `-1`: it is negative",
    );
    check("mem_limit: -2", "it is negative");
    check("mem_limit: 256", "such as `256m`");
    check("mem_limit: 511k", "at least 512 KiB");
    check(
        "deploy: {resources: {limits: {memory: '2'}}}",
        "such as `2g`",
    );
    check(
        "mem_limit: 64m, mem_reservation: 128m",
        "the memory limit is 67108864",
    );
    check("mem_swappiness: 101", "expected a number from 0 to 100");
    check("cpus: -1", "it is negative");
    check("cpu_period: 5", "expected 1000 to 1000000");
    check("cpu_quota: 5", "at least 1000");
    check("cpuset: a-b", "such as `0-3`");
    check("cpuset: 3-1", "such as `0-3`");
    check(
        "blkio_config: {weight: 5}",
        "expected a weight from 10 to 1000",
    );
    check("storage_opt: {size: much}", "expected a size");
}

#[test]
fn networks_need_addresses_ports_and_settings_of_their_own() {
    check(
        "expose: [banana]",
        "`services.web.expose[0]` cannot be `banana`",
    );
    check("expose: [80/icmp]", "it is not a port");
    check("dns: [dns.example]", "it is not an IP address");
    check("extra_hosts: ['a:b']", "`b` is not an IP address");
    check(
        "extra_hosts: ['a:host-gateway'], network_mode: none",
        "cannot reach the host",
    );
    check(
        "mac_address: '02:42'",
        "it is not a MAC address of a network interface",
    );
    check(
        "mac_address: '02:42:ac:11:00:02', scale: 2",
        "the service has 2 replicas",
    );
    check(
        "sysctls: {vm.max_map_count: 1}",
        "it is a host-wide setting",
    );
    check(
        "sysctls: {net.core.somaxconn: 1}, network_mode: host",
        "shares the host's network",
    );
    check(
        "sysctls: {kernel.msgmax: 1}, ipc: host",
        "`ipc: host` shares",
    );
    check("sysctls: [kernel.hostname=x]", "use `hostname`");
}

#[test]
fn logs_and_policies_must_be_known() {
    check(
        "logging: {options: {max-size: banana}}",
        "`logging.options.max-size` cannot be `banana`",
    );
    check(
        "logging: {driver: local, options: {maxsize: 1m}}",
        "no log driver has such an option",
    );
    check("restart: sometimes", "unknown restart policy");
    check(
        "deploy: {restart_policy: {condition: wat}}",
        "unknown condition",
    );
    check("runtime: runsc", "unknown runtime");
}

#[test]
fn services_that_are_not_asked_for_are_not_checked() {
    let fixture = "services: {web: {image: a}, other: {image: a, stop_signal: x}}";
    let loaded = load_fixture(fixture, |request| request.services = vec!["web".to_owned()]);
    assert!(check_support(&loaded).is_empty());
}

#[test]
fn an_error_page_must_be_a_readable_config_of_limited_size() {
    let line = |bytes: usize| "x".repeat(bytes - 1);
    let (largest, too_large) = (line(256 << 10), line((256 << 10) + 1));
    let refusals = |name: &str, config: &str, content: &str| {
        let services = "services: {web: {image: a, x-routes: [a.test]}}";
        let fixture = format!(
            "x-error-page: {name}\nconfigs: {{page: {config}}}\n{services}\n--- a.html\n{content}"
        );
        let loaded = load_fixture(&fixture, |_| {});
        unwrapped(&render(&check_support(&loaded), &loaded.sources, false))
    };
    for config in ["{file: a.html}", "{content: text}", "{external: true}"] {
        assert_eq!(refusals("page", config, &largest), "");
    }
    for (name, config, line, expect) in [
        ("page", "{file: a.html}", 2, "larger than 256 KiB"),
        ("page", "{content: ' '}", 2, "it is empty"),
        ("page", "{file: absent.html}", 2, "check the path"),
        ("pag", "{file: a.html}", 1, "did you mean `page`?"),
        (
            "./a.html",
            "{file: a.html}",
            1,
            "configs: {page: {file: FILE}}",
        ),
        (
            "[page]",
            "{file: a.html}",
            1,
            "must be the name of a config",
        ),
    ] {
        let found = refusals(name, config, &too_large);
        let place = format!("--> compose.yaml:{line}:");
        assert!(found.contains(expect) && found.contains(&place), "{found}");
    }
}
