//! Files that break each rule, and files that do not.

use compose_spec::{LoadRequest, MemoryFiles};

use super::*;

/// A service that breaks no rule.
const CLEAN: &str = "services:
  app:
    image: app@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef
    user: '1000'
    cap_drop: [ALL]
    read_only: true
    mem_limit: 64m
    cpus: 1
    logging: {driver: syslog, options: {syslog-address: 'udp://logs:514'}}
networks: {default: {internal: true}, open: {}}
volumes: {top: {driver_opts: {type: none, o: bind, device: /}}, disk: {driver_opts: {type: ext4, device: /dev/sdb}}}
";

/// Audits the clean service with further attributes, which are in line 3 of `more.yaml`.
fn audit(attributes: &str) -> Outcome<Vec<Finding>> {
    let files = MemoryFiles::fixture(
        "/p".as_ref(),
        &format!("{CLEAN}--- more.yaml\nservices:\n  app:\n    {attributes}\n"),
    );
    let request = LoadRequest {
        working_dir: "/p".into(),
        files: vec!["compose.yaml".into(), "more.yaml".into()],
        ..LoadRequest::default()
    };
    let loaded = compose_spec::load(&request, &files);
    assert!(
        !loaded.has_errors(),
        "{attributes}: {:?}",
        loaded.diagnostics
    );
    of_files(&loaded)
}

/// A rule, attributes that break it, and similar ones that do not.
const TABLE: &[(&str, &str, &str)] = &[
    ("privileged", "privileged: true", "privileged: false"),
    (
        "privileged",
        "post_start: [{command: x, privileged: true}]",
        "post_start: [{command: x}]",
    ),
    (
        "unconfined",
        "security_opt: ['seccomp=unconfined']",
        "security_opt: [no-new-privileges]",
    ),
    (
        "added-capabilities",
        "cap_add: [SYS_ADMIN]",
        "cap_add: [cap_chown]",
    ),
    (
        "host-mount",
        "volumes: ['/:/host:ro']",
        "volumes: ['/etc/localtime:/etc/localtime:ro']",
    ),
    (
        "host-mount",
        "volumes: ['/srv/../sys/fs:/x']",
        "volumes: ['/system:/x', './dev:/y']",
    ),
    ("host-mount", "volumes: ['top:/x']", "volumes: ['disk:/x']"),
    (
        "engine-socket",
        "volumes: ['/var/run/docker.sock:/s:ro']",
        "volumes: ['/run/app.sock:/s']",
    ),
    (
        "engine-socket",
        "use_api_socket: true",
        "use_api_socket: false",
    ),
    ("host-network", "network_mode: host", "network_mode: none"),
    ("host-namespace", "pid: host", "ipc: shareable"),
    (
        "password-in-variable",
        "environment: [DB_PASSWORD=x]",
        "environment: {DB_PASSWORD_FILE: x, ALLOW_EMPTY_PASSWORD: 'yes', TLS_KEY: /k, MONKEY: x}",
    ),
    (
        "password-in-variable",
        "environment: {DB: 'postgres://u:p@db/x'}",
        "environment: {DB: 'postgres://u@db:1/a:b@c'}",
    ),
    (
        "password-in-variable",
        "build: {args: {NPM_TOKEN: x}}",
        "build: {args: {VERSION: x}}",
    ),
    (
        "wide-device",
        "devices: [/dev/null]",
        "devices: ['/dev/null:/dev/null:r']",
    ),
    (
        "wide-device",
        "device_cgroup_rules: ['c 188:* rw']",
        "device_cgroup_rules: ['c 188:0 rw']",
    ),
    (
        "unconfined",
        "security_opt: [apparmor=unconfined]",
        "security_opt: [apparmor=web, seccomp=web.json]",
    ),
    ("root-user", "user: '0:5'", "user: 'app:0'"),
    ("root-user", "user: root", "{user: root, userns_mode: auto}"),
    (
        "default-capabilities",
        "cap_drop: !override [MKNOD]",
        "cap_drop: !override [all]",
    ),
    ("unpinned-image", "image: redis:7", "image: orc/demo"),
    ("no-limits", "cpus: 0", "cpus: 0.5"),
    ("no-limits", "mem_limit: 0", "mem_limit: 1g"),
    ("writable-root", "read_only: false", "read_only: true"),
    (
        "open-network",
        "networks: [open]",
        "{networks: [open], ports: [80]}",
    ),
    (
        "local-logs",
        "logging: !override {driver: local}",
        "logging: !override {driver: fluentd}",
    ),
];

#[test]
fn each_rule_has_a_file_that_breaks_it_and_one_that_does_not() {
    for (rule, breaks, keeps) in TABLE.iter().copied() {
        let found = audit(breaks).unwrap();
        assert_eq!(
            Vec::from_iter(found.iter().map(|finding| finding.rule)),
            [rule],
            "{breaks}"
        );
        // A limit of 0 counts as none, so it has no place.
        if rule != "no-limits" {
            assert_eq!(
                (found[0].file.as_deref(), found[0].line),
                (Some("more.yaml"), Some(3)),
                "{breaks}"
            );
        }
        assert!(audit(keeps).unwrap().is_empty(), "{keeps}");
    }
    assert!(
        RULES
            .iter()
            .all(|rule| TABLE.iter().any(|(name, ..)| *name == rule.name))
    );
}

#[test]
fn only_a_known_rule_with_a_reason_is_accepted() {
    let with = |label: &str| {
        audit(&format!(
            "{{pid: host, privileged: true, deploy: {{labels: {{orc.accept.{label}}}}}}}"
        ))
    };
    let accepted = Vec::from_iter(
        with("privileged: a driver")
            .unwrap()
            .into_iter()
            .map(|finding| finding.accepted),
    );
    assert_eq!(accepted, [Some("a driver".to_owned()), None]);
    for (label, expect) in [
        ("privilege: x", "more.yaml:3: there is no rule"),
        ("privileged: ' '", "gives no reason"),
    ] {
        assert!(with(label).unwrap_err().in_one_line().contains(expect));
    }
}
