//! Clusters with several managers.

use serde_json::Value;

use super::outcome::NO_START_AT_BOOT;
use super::{Cluster, eventually, eventually_some};

impl Cluster {
    /// Creates a cluster whose first nodes are managers.
    pub(crate) fn with_managers(name: &str, managers: usize, workers: usize) -> Self {
        let cluster = Self::machines(name, managers + workers);
        cluster.create_with_managers(managers, workers);
        cluster
    }

    /// Makes the first machines managers, and the next ones workers.
    pub(crate) fn create_with_managers(&self, managers: usize, workers: usize) {
        self.create(&[]);
        for number in 2..=managers + workers {
            let role = if number <= managers {
                "manager"
            } else {
                "worker"
            };
            let token = self.on(1).orc(&["cluster", "token", role, "-q"]);
            // The newest manager does not lead, so it forwards the request.
            let address = format!("10.0.0.1{}", managers.min(number - 1));
            let name = format!("n{number}");
            self.on(number)
                .orc(&["join", &address, "--token", token.ok(), "--name", &name])
                .ok();
        }
        self.becomes_healthy(1, (managers - 1) / 2 * 2 + 1);
    }

    /// Returns `orc cluster status` of a manager, without [`NO_START_AT_BOOT`]; `null` if the command fails.
    pub(crate) fn status(&self, on: usize) -> Value {
        let status = self.on(on).orc(&["cluster", "status", "--format", "json"]);
        let mut status = status.json().pop().unwrap_or_default();
        if let Some(problems) = status.get_mut("Problems").and_then(Value::as_array_mut) {
            problems.retain(|problem| !problem.to_string().contains(NO_START_AT_BOOT));
        }
        status
    }

    /// Waits until a manager knows a leader, and returns the number of its machine.
    pub(crate) fn leader(&self, on: usize) -> usize {
        eventually_some("there is a leader", || {
            self.status(on)["Leader"]
                .as_str()?
                .strip_prefix('n')?
                .parse()
                .ok()
        })
    }

    /// Waits until the cluster is healthy for this manager, and then for all voters, which are the first machines.
    /// Each manager checks the others itself, so their views differ for a moment.
    pub(crate) fn becomes_healthy(&self, on: usize, voters: usize) {
        self.sees_no_problem(on, voters);
        if voters > 1 {
            (1..=voters).for_each(|voter| self.sees_no_problem(voter, voters));
        }
    }

    /// Waits until a manager sees a leader and so many voters, and all nodes are ready.
    fn sees_no_problem(&self, on: usize, voters: usize) {
        eventually(
            &format!("n{on} sees {voters} voters and no problem"),
            || {
                let status = self.status(on);
                let is_ready = |node: &Value| {
                    let is_member =
                        node["ManagerStatus"] == "Leader" || node["ManagerStatus"] == "Reachable";
                    node["Status"] == "Ready" && is_member == (node["Role"] == "manager")
                };
                let mut nodes = status["Nodes"].as_array().into_iter().flatten();
                status["Voters"] == voters && status["Leader"] != "" && nodes.all(is_ready)
            },
        );
    }

    /// Returns the PIDs of the `demo` programs on some machines.
    pub(crate) fn pids(&self, numbers: impl IntoIterator<Item = usize>) -> Vec<Vec<u64>> {
        numbers
            .into_iter()
            .map(|number| self.on(number).pids_of("demo s"))
            .collect()
    }

    /// Starts a stack with a secret and a port on all nodes, and a volume on `n1`. All machines get its file.
    pub(crate) fn start_shop(&self, replicas: usize) {
        for machine in &self.machines {
            machine.compose(&SHOP.replace("REPLICAS", &replicas.to_string()));
            machine.file("password", "CANARY");
        }
        self.on(1).orc(&["up", "-d", "--wait"]).ok();
        let put = [
            "exec",
            "store",
            "demo",
            "put",
            "http://store/kv/colour",
            "green",
        ];
        self.on(1).orc(&put).ok();
    }

    /// Waits until the port, the names and the data of that stack work at an address.
    pub(crate) fn shop_answers(&self, from: usize, address: &str) {
        eventually(&format!("{address} answers with the stored value"), || {
            let answer = self.on(from).get(&format!("{address}:8080"), "/kv/colour");
            answer.is_ok_and(|answer| answer.body.trim() == "green")
        });
    }
}

const SHOP: &str = "
name: shop
services:
  store:
    image: orc/demo
    command: [demo, store]
    volumes: ['data:/data']
    deploy: {placement: {constraints: [node.hostname == n1]}}
  web:
    image: orc/demo
    command: [demo, serve]
    environment: {STORE: 'http://store'}
    ports: ['8080:80']
    secrets: [password]
    deploy: {replicas: REPLICAS}
volumes: {data: {}}
secrets: {password: {file: password}}
";
