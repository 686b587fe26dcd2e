//! Checks that some kinds of code stay in their places.

use super::*;

/// The files that may depend on the operating system. Most of them only choose between modules.
const GATES: [&str; 12] = [
    "api/src/lib.rs",
    "api/src/limits.rs",
    "client/src/engine/mod.rs",
    "client/src/host/mod.rs",
    "client/src/lib.rs",
    "client/src/ops/develop/scan.rs",
    "host-ops/src/file.rs",
    "host-ops/src/lib.rs",
    "images/src/lib.rs",
    "images/src/registry/http.rs",
    "orc/src/compose/plugin_socket.rs",
    "orc/src/main.rs",
];

#[test]
fn few_files_depend_on_the_operating_system() {
    let is_gated = |source: &Source| source.code().any(|(_, code)| code.contains("target_os"));
    let found = BTreeSet::from_iter(
        sources()
            .into_iter()
            .filter(is_gated)
            .map(|source| source.path),
    );
    assert_eq!(found, GATES.map(str::to_owned).into());
}

/// The places that may read a container's exit code, restart count and health. All others use `cluster::health`.
const RAW_STATUS: [&str; 18] = [
    // The one verdict, and that of released cluster versions.
    "cluster/src/health/",
    "cluster/src/rollout/released.rs",
    "cluster/src/task.rs",
    // They produce the status.
    "agent/",
    "runtime/",
    // They shorten or mask its texts.
    "cluster/src/apply/report.rs",
    "cluster/src/secrecy.rs",
    // They only display it, or translate it to Docker's formats and exit codes.
    "client/src/container_events.rs",
    "client/src/docker/",
    "client/src/ops/up/mod.rs",
    "client/src/task_text.rs",
    "cluster/src/rollout/convergence/text.rs",
    "dashboard/src/pages/container.rs",
    "dashboard/src/pages/services.rs",
    "docker-api/",
    "engine/src/metrics/",
    "orc/src/attach",
    "orc/src/command/wait.rs",
];

#[test]
fn only_the_health_module_judges_containers() {
    let mut findings = Vec::new();
    for source in sources() {
        if source.is_test() || RAW_STATUS.iter().any(|path| source.path.starts_with(path)) {
            continue;
        }
        for (number, code) in source.code() {
            let words = ["exit.code", ".restarts", "Health::Unhealthy"].into_iter();
            let found = words.filter(|word| contains_word(&code, word));
            findings.extend(found.map(|word| format!("{}:{number}: `{word}`", source.path)));
        }
    }
    assert_empty("raw statuses", findings);
}
