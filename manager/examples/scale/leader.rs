//! Runs managers in processes of their own, so that their memory and processor time can be measured.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use api::control::{ApplyStackRequest, SetMembershipRequest};
use api::convert::to_json;
use api::pki::{Authority, NodeKey, key_hash};
use api::tls::{Expected, connect};
use cluster::{ApplyStack, ManagersAction, NodeId, Role};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tonic::transport::Channel;

use crate::fixtures::{self, AUTHORITY_FILE, MANAGER, identity};
use crate::server::address;

/// The process of a manager. It is killed when this value is dropped.
struct Process(Child);

impl Process {
    fn start(directory: &Path, node: NodeId) -> Self {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.arg("serve").arg(directory).arg(node.0.to_string());
        let mut process = Self(
            command
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .unwrap(),
        );
        process.read_line();
        process
    }

    fn read_line(&mut self) -> String {
        BufReader::new(self.0.stdout.as_mut().unwrap())
            .lines()
            .next()
            .unwrap()
            .unwrap()
    }

    fn kill(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// The first manager of a cluster.
pub(crate) struct Leader {
    directory: PathBuf,
    process: Process,
    authority: Authority,
    /// The key of all nodes.
    key: NodeKey,
    control: Channel,
}

impl Leader {
    /// Creates a cluster, and admits its workers.
    pub(crate) async fn create(directory: &Path, nodes: usize) -> Self {
        let (authority, key) = (Authority::create().unwrap(), NodeKey::generate().unwrap());
        let (stored, hash) = (
            cluster::Authority::from(&authority),
            key_hash(&key.public_key()),
        );
        std::fs::create_dir(directory).unwrap();
        std::fs::write(directory.join(AUTHORITY_FILE), to_json(&stored)).unwrap();
        let process = Process::start(directory, MANAGER);
        let control = connect(
            &identity(&authority, &key, MANAGER, Role::Manager),
            vec![address(MANAGER)],
            Expected::Manager,
        );
        let change = |action: Value| {
            let (mut control, action_json) =
                (api::control_client(control.clone()), to_json(&action));
            async move {
                _ = control
                    .set_membership(SetMembershipRequest { action_json })
                    .await
                    .unwrap()
            }
        };
        let cluster = json!({
            "id": authority.id(), "authority": stored, "node_subnet": "10.255.0.0/18", "tokens": {}, "created_at": 0,
        });
        change(json!({"create": {"cluster": cluster, "node": MANAGER, "name": "n0", "key": hash}}))
            .await;
        let token = json!({"role": "worker", "secret_hash": "", "created_at": 0, "expires_at": u64::MAX, "uses": nodes});
        change(json!({"add_token": {"id": "all", "token": token}})).await;
        let mut requests = JoinSet::new();
        for node in (0..nodes - 1).map(fixtures::worker) {
            let description = fixtures::description(node);
            requests.spawn(change(json!({"admit": {
                "secret_hash": "", "node": node, "name": description.name, "key": hash,
                "labels": {}, "resources": {}, "description": description,
            }})));
            if requests.len() == 100 {
                requests.join_next().await.unwrap().unwrap();
            }
        }
        requests.join_all().await;
        let mut leader = Self {
            directory: directory.into(),
            process,
            authority,
            key,
            control,
        };
        leader.restart();
        leader
    }

    pub(crate) fn connect(&self, node: NodeId, role: Role) -> Channel {
        connect(
            &identity(&self.authority, &self.key, node, role),
            vec![address(MANAGER)],
            Expected::Manager,
        )
    }

    /// Promotes two workers, and returns the commits per second of the three managers.
    pub(crate) async fn measure_commits(&mut self) -> String {
        let mut followers = Vec::new();
        for (issued, node) in (1..).zip([0, 1].map(fixtures::worker)) {
            manager::create_member(
                &self.directory.join(node.to_string()),
                issued << 32 | node.0,
            )
            .unwrap();
            followers.push(Process::start(&self.directory, node));
            let action_json = to_json(&ManagersAction::SetRole(node, Role::Manager));
            api::control_client(self.control.clone())
                .set_managers(SetMembershipRequest { action_json })
                .await
                .unwrap();
        }
        writeln!(self.process.0.stdin.as_ref().unwrap()).unwrap();
        self.process.read_line()
    }

    pub(crate) async fn apply(&self, stack: ApplyStack) {
        let request = ApplyStackRequest {
            apply_stack_json: to_json(&stack),
            dry_run: false,
        };
        api::control_client(self.control.clone())
            .apply_stack(request)
            .await
            .unwrap();
    }

    /// Kills the manager. Returns how long the next one takes to start.
    pub(crate) fn restart(&mut self) -> Duration {
        self.process.kill();
        self.control = self.connect(MANAGER, Role::Manager);
        let began = Instant::now();
        self.process = Process::start(&self.directory, MANAGER);
        began.elapsed()
    }

    pub(crate) fn memory(&self) -> String {
        format!("{} MiB", self.figure("status", "VmRSS:", 0) / 1024)
    }

    /// Returns the processor time in hundredths of a second.
    pub(crate) fn ticks(&self) -> u64 {
        self.figure("stat", ")", 11) + self.figure("stat", ")", 12)
    }

    pub(crate) fn written_bytes(&self) -> u64 {
        self.figure("io", "write_bytes:", 0)
    }

    /// Returns one of the numbers after a label in a file about the process.
    fn figure(&self, file: &str, label: &str, index: usize) -> u64 {
        let text =
            std::fs::read_to_string(format!("/proc/{}/{file}", self.process.0.id())).unwrap();
        let mut words = text.split_once(label).unwrap().1.split_whitespace();
        words.nth(index).unwrap().parse().unwrap()
    }
}
