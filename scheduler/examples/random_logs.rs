//! Prints logs of random requests, each with the state that it leads to: `random_logs COUNT`.
//!
//! `tests/upgrade/run.sh` compiles this file with the sources of earlier releases, to record their rules. So changes are
//! written as JSON, with the keys of all releases.

#![allow(unexpected_cfgs, clippy::print_stdout, clippy::unwrap_used)]

use cluster::compose_spec::{LoadRequest, MemoryFiles, load};
use cluster::{Change, ChangeKind, StackSpec, State, Timestamp};
#[cfg(format_1)]
use scheduler::optimistic_reports as simulated_reports;
#[cfg(not(format_1))]
use scheduler::simulated_reports;
use serde_json::{Value, from_value, json};

const ROUNDS: u64 = 100;
const STACKS: [&str; 2] = ["shop", "blog"];
const SERVICES: [&str; 3] = ["a", "b", "c"];
const RENAMED: [&str; 3] = match cfg!(format_1) {
    true => ["put_stack", "put_one_off", "restart_alone"],
    false => ["apply_stack", "create_one_off", "restart_no_deps"],
};
/// A service has at most one attribute of each group.
const ATTRIBUTES: [&[&str]; 7] = [
    &["scale: 2", "scale: 3", "scale: 0", "container_name: one"],
    &[
        "ports: ['80']",
        "ports: ['7000-7003:80']",
        "ports: ['8080:80']",
        "ports: ['7001:80']",
    ],
    &[
        "volumes: ['data:/data']",
        "volumes: ['data:/var/lib/postgresql']",
        "volumes: [/cache, './etc:/etc/app']",
    ],
    &[
        "networks: [default, back]",
        "networks: [back]",
        "network_mode: none",
    ],
    &[
        "environment: {how: forced}",
        "restart: always",
        "healthcheck: {test: [CMD, check]}",
    ],
    &[
        "deploy: {update_config: {order: start-first, failure_action: rollback}}",
        "deploy: {update_config: {failure_action: pause, monitor: 5s}}",
        "deploy: {update_config: {failure_action: rollback, monitor: 9s}, endpoint_mode: vip}",
        "deploy: {mode: global}",
    ],
    &[
        "depends_on: [a]",
        "depends_on: {a: {condition: service_started, restart: true}}",
    ],
];
/// Further groups, which releases before 0.3 ignore.
const EXTENSIONS: [&[&str]; 2] = [
    &[
        "x-routes: ['shop.test:80']",
        "x-routes: [{host: app.localhost, port: 80, path: /api}]",
    ],
    &["x-jobs: {report: {schedule: '0 * * * *', command: [report]}}"],
];
const VOLUMES: [&str; 4] = [
    "name: 'data-{{.Task.Slot}}'",
    "name: common",
    "name: common, external: true",
    "driver_opts: {type: tmpfs, device: tmpfs}",
];
const NETWORKS: [&str; 4] = [
    "name: common",
    "name: common, external: true",
    "enable_ipv6: true",
    "ipam: {config: [{subnet: 10.9.0.0/24}]}",
];

#[derive(Default)]
struct Run {
    random: u64,
    now: Timestamp,
    state: State,
    changes: Vec<Change>,
    /// Compose files with their specs.
    files: Vec<(String, StackSpec)>,
}

fn main() {
    for seed in 0..std::env::args().nth(1).unwrap().parse().unwrap() {
        let mut run = Run {
            random: seed,
            ..Run::default()
        };
        run.connect(1);
        run.raise_version();
        println!("{}", run.sample());
    }
}

impl Run {
    #[cfg(format_1)]
    fn sample(mut self) -> Value {
        (0..self.below(2) * 20).for_each(|_| self.round());
        let snapshot = json!(self.state);
        self.changes.clear();
        (0..20 + self.below(ROUNDS)).for_each(|_| self.round());
        json!([{"snapshot": snapshot, "changes": self.changes}, self.state])
    }

    #[cfg(not(format_1))]
    fn sample(mut self) -> Value {
        let (node, is_cluster) = (cluster::NodeId(1), self.chance(2));
        for round in 0..ROUNDS {
            if is_cluster && round % 5 == 0 {
                self.change_cluster();
            }
            self.round();
        }
        let mut publisher = cluster::feed::Publisher::default();
        publisher.subscribe(node, 0);
        let feed = publisher.publish(&self.state, &[], [node].into())[&node].concat();
        let view = |name| self.state.stack_view(name, &Default::default());
        let rows = self.state.clone().into_rows();
        json!({
            "files": self.files, "log": serde_json::to_string(&self.changes).unwrap(),
            "rows": rows.iter().map(|(key, value)| [key, value].map(String::from_utf8_lossy)).collect::<Vec<_>>(),
            "feed": String::from_utf8(feed).unwrap(), "assignments": self.state.assignments(node),
            "stacks": self.state.stacks.keys().map(view).collect::<Vec<_>>(), "cluster": self.state.cluster_view(&Default::default()),
        })
    }

    #[cfg(not(format_1))]
    fn change_cluster(&mut self) {
        let node = 2 + self.below(2);
        let action = match self.below(7) {
            _ if self.state.cluster.is_none() => {
                let token = json!({"role": "worker", "secret_hash": "s", "created_at": 0, "expires_at": u32::MAX, "uses": 9});
                json!({"create": {"node": 1, "name": "n1", "key": "k1", "cluster": {
                    "id": "7c1f", "authority": {"certificate": "00", "key": "00"}, "node_subnet": "10.255.0.0/24",
                    "tokens": {"t": token}, "created_at": 0,
                }}})
            }
            0 | 1 => json!({"admit": {
                "secret_hash": "s", "node": node, "name": format!("n{node}"), "key": format!("k{node}"), "labels": {},
                "resources": {}, "description": machine(node),
            }}),
            2 => json!({"drain": {"node": node, "all": self.chance(2)}}),
            3 => {
                json!({"set_liveness": {"node": node, "state": {"down": {"since": self.now}}, "lease": "expired"}})
            }
            4 => {
                json!({"remove_node": {"node": node, "lose_volumes": true, "force": true, "leaving": false}})
            }
            5 => {
                return self.request(
                    json!({"once": [self.random, {"managers": {"set_role": [node, "manager"]}}]}),
                );
            }
            _ => return self.connect(node),
        };
        self.request(json!({"membership": action}));
        if action["admit"].is_object() {
            self.connect(node);
        }
    }

    /// Applies one entry as a manager would: first the decisions, then a request or report.
    fn round(&mut self) {
        self.now = self.now.plus_ms(self.below(4) * 500);
        let touched = self.state.take_touched();
        let decisions = scheduler::decide(&self.state, &touched, self.now).changes;
        decisions.into_iter().for_each(|kind| self.apply(kind));
        let (stack, options) = (self.pick(&STACKS), json!({"grace_ms": self.below(2)}));
        let (name, one_off) = (self.pick(&SERVICES), format!("{stack}/run"));
        let key = format!("{stack}/{name}");
        let request = match self.below(30) {
            0..=4 => return self.up(stack, &options),
            5 => {
                json!({"remove_stack": {"stack": stack, "volumes": self.chance(2), "how": options, "stop_options": options}})
            }
            6 => json!({"scale": {"replicas": {key: self.below(3)}}}),
            7 => json!({"set_run": {"services": [key, format!("{stack}/a")], "action": "start"}}),
            8..=10 => json!({"set_run": {
                "services": [self.pick(&[&key, &key, &one_off])],
                "action": {self.pick(&["stop", "stop", "restart", RENAMED[2], "remove"]): options},
            }}),
            11 => {
                let Some(service) = self.state.service(&key.parse().unwrap()) else {
                    return;
                };
                let (mut spec, removes) = (json!(service.spec), self.chance(2));
                spec["one_off"] = json!({"of": name, "service": name, "fleeting": removes, "auto_remove": removes});
                json!({RENAMED[1]: {"service": one_off, "spec": spec, "held": self.chance(2)}})
            }
            12 => json!({"release_one_off": {"service": one_off}}),
            13..=15 => return self.exit_newest(),
            16..=18 => return,
            _ => {
                return simulated_reports(&self.state, self.now)
                    .into_iter()
                    .for_each(|kind| self.apply(kind));
            }
        };
        self.request(request);
    }

    fn up(&mut self, stack: &str, options: &Value) {
        let (volume, network) = (self.perhaps(&VOLUMES), self.perhaps(&NETWORKS));
        let mut text = format!(
            "name: {stack}\nvolumes: {{data: {{{volume}}}}}\nnetworks: {{back: {{{network}}}}}\nservices:\n"
        );
        for name in &SERVICES[..=self.below(3) as usize] {
            text += &format!("  {name}:\n    image: app\n");
            let groups = &ATTRIBUTES[..ATTRIBUTES.len() - usize::from(*name == "a")];
            let extensions = if self.chance(3) { &EXTENSIONS[..] } else { &[] };
            for group in groups.iter().chain(extensions) {
                text += &format!("    {}\n", self.perhaps(group));
            }
        }
        let request = LoadRequest {
            working_dir: "/work".into(),
            ..LoadRequest::default()
        };
        let Some(project) =
            load(&request, &MemoryFiles::fixture(&request.working_dir, &text)).project
        else {
            return;
        };
        let Ok(spec) = StackSpec::from_project(&project, &Default::default()) else {
            return;
        };
        let [services, forced, declared] =
            [(); 3].map(|()| Vec::from_iter(self.chance(5).then(|| self.pick(&SERVICES))));
        let request = json!({RENAMED[0]: {
            "spec": spec, "services": services, "force_recreate": forced, "named": declared, "declared_services": declared,
            "scale": if self.chance(9) { json!({"a": 2}) } else { json!({}) }, "partial": self.chance(9),
            "renew_volumes": self.chance(4), "no_recreate": self.chance(9), "remove_orphans": self.chance(2),
            "no_start": self.chance(9), "how": options, "stop_options": options, "config_files": ["/work/compose.yaml"],
            "rollout": self.chance(2).then(|| json!({"timeout_ms": 20_000, "rolls_back": true})),
        }});
        self.files.push((text, spec));
        self.request(request);
    }

    fn exit_newest(&mut self) {
        let exit = json!({"code": self.below(3), "oom": false, "unhealthy": false, "at": self.now});
        let running = self.state.tasks.values().filter(|task| task.is_running());
        let Some(task) = running.max_by_key(|task| task.created_at) else {
            return;
        };
        let mut status = json!(task.status);
        status["container"]["state"] = json!("exited");
        status["container"]["exit"] = exit;
        self.request(json!({"report": {"node": task.node, "statuses": [[task.id, status]], "ended": {"networks": [], "volumes": []}}}));
    }

    /// Turns on the rules of this release. Release 0.1 has no cluster version.
    fn raise_version(&mut self) {
        let version = [
            env!("CARGO_PKG_VERSION_MAJOR"),
            env!("CARGO_PKG_VERSION_MINOR"),
        ];
        let version = version.map(|number| number.parse::<u32>().unwrap());
        if version > [0, 1] {
            self.request(json!({"needs_newer_orc": version}));
        }
    }

    fn connect(&mut self, node: u64) {
        self.request(json!({"put_node": {"node": node, "description": machine(node)}}));
    }

    fn request(&mut self, kind: Value) {
        self.apply(from_value(kind).unwrap());
    }

    fn apply(&mut self, kind: ChangeKind) {
        let change = Change { at: self.now, kind };
        self.changes.push(change.clone());
        // Refused changes are part of a log, too.
        let _ = self.state.apply(change);
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.random = self
            .random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (self.random >> 33) % limit
    }

    fn chance(&mut self, one_in: u64) -> bool {
        self.below(one_in) == 0
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize]
    }

    fn perhaps(&mut self, choices: &[&'static str]) -> &'static str {
        if self.chance(2) {
            self.pick(choices)
        } else {
            ""
        }
    }
}

fn machine(node: u64) -> Value {
    let address = format!("10.0.0.{node}:4790");
    json!({
        "name": "host", "cpu_nanos": 0, "memory_bytes": 0, "os": "linux", "architecture": "amd64", "labels": {}, "addresses": [],
        "routes": [], "control": address, "data": address, "program": env!("CARGO_PKG_VERSION"),
    })
}
