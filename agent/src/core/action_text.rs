//! Prints an [`Action`] for logs and tests.

use std::fmt;

use overlay_net::BalancerSpec;

use super::Action;

impl fmt::Display for Action {
    /// Prints one short line for logs and tests.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::PullImage {
                reference, policy, ..
            } => write!(f, "pull {reference} ({policy:?})"),
            Action::FetchBlob { digest } => write!(f, "fetch blob {digest}"),
            Action::EnsureNetwork(spec) => write!(f, "ensure network {}", spec.id),
            Action::RemoveNetwork(name) => write!(f, "remove network {name}"),
            Action::EnsureVolume(name, _) => write!(f, "ensure volume {name}"),
            Action::CopyBundle(name, _) => write!(f, "copy a bundle to volume {name}"),
            Action::FindVolume { name, .. } => write!(f, "find volume {name}"),
            Action::IdentifyVolume { name } => write!(f, "identify volume {name}"),
            Action::CheckData(_) => f.write_str("check data"),
            Action::AwaitWrite(..) => f.write_str("await a write"),
            Action::RecordData(_) => f.write_str("record data"),
            Action::CheckOut(request) => write!(f, "check out the files of {}", request.task),
            Action::RemoveVolume(name) | Action::TrashVolume(name, _) => {
                write!(f, "remove volume {name}")
            }
            Action::CreateNetns(task, ..) => write!(f, "create netns {task}"),
            Action::RemoveNetns(task) => write!(f, "remove netns {task}"),
            Action::Attach(task, endpoints) => {
                write!(f, "attach {task}")?;
                let mut all = endpoints
                    .iter()
                    .flat_map(|e| e.addresses().map(move |ip| (&e.interface, ip)));
                all.try_for_each(|(interface, ip)| write!(f, " {interface}={ip}"))
            }
            Action::ServeDns { task, .. } => write!(f, "serve dns {task}"),
            Action::ConnectLans(task) => write!(f, "connect lans {task}"),
            Action::DisconnectLans(task) => write!(f, "disconnect lans {task}"),
            Action::CreateContainer(config) => write!(f, "create {}", config.id),
            Action::Check(task, _) => write!(f, "check {task}"),
            Action::Start(task) => write!(f, "start {task}"),
            Action::Watch(task) | Action::WatchProxy(task) | Action::WatchDashboard(task) => {
                write!(f, "watch {task}")
            }
            Action::FindListener(pid, _) => write!(f, "scan the ports of process {pid}"),
            Action::Drain(_, _, ms) => write!(f, "drain within {ms} ms"),
            Action::Signal(task, signal) => write!(f, "signal {task} {signal}"),
            Action::Kill(task) => write!(f, "kill {task}"),
            Action::RemoveContainer(task, _) => write!(f, "remove {task}"),
            Action::RunCheck(task, exec) => write!(f, "probe {task} {}", exec.args.join(" ")),
            Action::Probe(task, request) => {
                write!(f, "probe {task} {:?} at {}", request.probe, request.address)
            }
            Action::Hook(task, exec) => write!(f, "hook {task} {}", exec.args.join(" ")),
            Action::RunPreStart(task, command) => {
                write!(f, "run pre_start {task} {}", command.args.join(" "))
            }
            Action::StopPreStart(task) => write!(f, "stop pre_start {task}"),
            Action::SetBalance(balance) => write!(f, "balance {}", BalanceText(balance)),
            Action::SaveRecord(task, Some(record)) => write!(f, "save record {task} {record}"),
            Action::SaveRecord(task, None) => write!(f, "delete record {task}"),
        }
    }
}

/// Prints a load balancer in one line: `8080/tcp -> 80 of 10.0.0.2 10.0.0.3; 10.0.0.9 -> 10.0.0.2`.
struct BalanceText<'a>(&'a BalancerSpec);

impl fmt::Display for BalanceText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = Vec::new();
        for port in &self.0.published {
            let ip = port.host_ip.map(|ip| format!("{ip}:")).unwrap_or_default();
            let backends: Vec<String> = port.backends.iter().map(ToString::to_string).collect();
            parts.push(format!(
                "{ip}{}/{} -> {} of [{}]",
                port.host_port,
                port.protocol,
                port.target_port,
                backends.join(" ")
            ));
        }
        for (address, vip) in &self.0.vips {
            let backends: Vec<String> = vip.backends.iter().map(ToString::to_string).collect();
            parts.push(format!("{address} -> [{}]", backends.join(" ")));
        }
        if let Some(overlay) = &self.0.overlay {
            let tasks = overlay.tasks.iter();
            let tasks: Vec<String> = tasks
                .map(|(address, task)| format!("{address} at {}", task.node))
                .collect();
            parts.push(format!(
                "{} other nodes with [{}]",
                overlay.nodes.len(),
                tasks.join(" ")
            ));
        }
        if parts.is_empty() {
            parts.push("nothing".to_owned());
        }
        f.write_str(&parts.join("; "))
    }
}
