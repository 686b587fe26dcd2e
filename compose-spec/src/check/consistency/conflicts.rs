//! Checks attributes of a service that conflict, or that have no effect because of another attribute.

use super::service::Checker;
use crate::diagnostic::{Code, Diagnostic};
use crate::project::{Bytes, MountKind};

impl Checker<'_> {
    /// Reports network attributes of a service that joins the network of another container. Docker rejects the same
    /// attributes, because the names and interfaces belong to the other container.
    pub(super) fn check_shared_network(&mut self) {
        let (name, service) = (self.name, self.service);
        let Some(mode) = service
            .network_mode
            .as_deref()
            .filter(|mode| mode.contains(':'))
        else {
            return;
        };
        let own = [
            ("dns", !service.dns.is_empty()),
            ("expose", !service.expose.is_empty()),
            ("external_links", !service.external_links.is_empty()),
            ("extra_hosts", !service.extra_hosts.is_empty()),
            ("hostname", service.hostname.is_some()),
            ("links", !service.links.is_empty()),
            ("mac_address", service.mac_address.is_some()),
            ("ports", !service.ports.is_empty()),
        ];
        for (attribute, _) in own.into_iter().filter(|(_, is_set)| *is_set) {
            let message = format!(
                "service `{name}`: `{attribute}` and `network_mode: {mode}` cannot be used together"
            );
            let owner = mode.split_once(':').map_or(mode, |(_, owner)| owner);
            let finding = Diagnostic::error(Code::Consistency, self.place(attribute), message)
                .related(self.place("network_mode"), "the mode is set here")
                .hint(format!("it uses the network of `{owner}`; set it there"));
            self.report.add(finding);
        }
    }

    /// Warns about network attributes of a service without its own network. Docker discards published ports, too. Many
    /// files contain them, so this is not an error.
    pub(super) fn check_missing_network(&mut self) {
        let (name, service) = (self.name, self.service);
        let mode = service.network_mode.as_deref().unwrap_or_default();
        let instead = match mode {
            "host" => "with host networking, its ports are already open on the host",
            "none" => "its only network interface is loopback",
            _ => return,
        };
        let is_isolated = mode == "none";
        let lost = [
            ("dns", is_isolated && !service.dns.is_empty()),
            ("dns_opt", is_isolated && !service.dns_opt.is_empty()),
            ("dns_search", is_isolated && !service.dns_search.is_empty()),
            ("external_links", !service.external_links.is_empty()),
            ("links", !service.links.is_empty()),
            ("mac_address", service.mac_address.is_some()),
            ("ports", !service.ports.is_empty()),
        ];
        for (attribute, _) in lost.into_iter().filter(|(_, is_set)| *is_set) {
            let message = format!(
                "service `{name}`: `{attribute}` has no effect with `network_mode: {mode}`"
            );
            let finding = Diagnostic::warning(Code::Suspicious, self.place(attribute), message);
            self.report.add(finding.hint(instead));
        }
    }

    /// Reports a host name together with `uts: host`, which would rename the host. Docker rejects this, too.
    pub(super) fn check_uts_host(&mut self) {
        let (name, service) = (self.name, self.service);
        if service.uts.as_deref() != Some("host") {
            return;
        }
        let own = [
            ("domainname", service.domainname.is_some()),
            ("hostname", service.hostname.is_some()),
        ];
        for (attribute, _) in own.into_iter().filter(|(_, is_set)| *is_set) {
            let message =
                format!("service `{name}`: `{attribute}` and `uts: host` cannot be used together");
            let finding = Diagnostic::error(Code::Consistency, self.place(attribute), message)
                .related(
                    self.place("uts"),
                    "with `uts: host`, the container has the name of the host",
                );
            self.report.add(finding);
        }
    }

    /// Warns about mount options of a different mount type, which are ignored.
    pub(super) fn check_mount_options(&mut self) {
        let name = self.name;
        for (index, mount) in self.service.volumes.iter().enumerate() {
            let (own, kind) = match mount.kind {
                MountKind::Bind => ("bind", "a directory of the host"),
                MountKind::Volume => ("volume", "a volume"),
                MountKind::Tmpfs => ("tmpfs", "a tmpfs"),
                MountKind::Image => ("image", "an image"),
                _ => continue,
            };
            // The short syntax stores `:z` in `bind`, also for a volume.
            let is_selinux_label = mount.bind.as_ref().is_some_and(|bind| {
                bind.selinux.is_some() && bind.propagation.is_none() && bind.recursive.is_none()
            });
            let options = [
                ("bind", mount.bind.is_some() && !is_selinux_label),
                ("volume", mount.volume.is_some()),
                ("tmpfs", mount.tmpfs.is_some()),
                ("image", mount.image.is_some()),
            ];
            for (other, _) in options
                .into_iter()
                .filter(|(other, given)| *given && *other != own)
            {
                let message = format!(
                    "service `{name}`: `{other}` has no effect on the mount at `{}`",
                    mount.target
                );
                let finding = Diagnostic::warning(
                    Code::Suspicious,
                    self.item("volumes", index, other),
                    message,
                );
                self.report
                    .add(finding.hint(format!("{kind} is mounted there; set options in `{own}`")));
            }
        }
    }

    /// Reports limits that the kernel cannot enforce. Docker rejects them when it creates the container.
    pub(super) fn check_limits(&mut self) {
        let (name, service) = (self.name, self.service);
        let of_deploy = service
            .deploy
            .as_ref()
            .and_then(|deploy| deploy.resources.as_ref());
        let of_deploy = of_deploy.and_then(|resources| resources.limits.as_ref()?.memory);
        let memory = service
            .mem_limit
            .or(of_deploy)
            .filter(|Bytes(limit)| *limit > 0);
        let swap = service.memswap_limit.filter(|Bytes(limit)| *limit > 0);
        match (swap, memory) {
            (Some(_), None) => {
                let message =
                    format!("service `{name}`: `memswap_limit` has no effect without `mem_limit`");
                let finding =
                    Diagnostic::warning(Code::Suspicious, self.place("memswap_limit"), message);
                self.report
                    .add(finding.hint("`memswap_limit` limits memory and swap together"));
            }
            (Some(Bytes(swap)), Some(Bytes(memory))) if swap < memory => {
                let message = format!(
                    "service `{name}`: `memswap_limit` is below the memory limit of {memory} bytes"
                );
                let finding =
                    Diagnostic::error(Code::Consistency, self.place("memswap_limit"), message);
                self.report
                    .add(finding.hint("`memswap_limit` limits memory and swap together"));
            }
            _ => {}
        }
        for (limit, value) in &service.ulimits {
            let (soft, hard) = (value.soft(), value.hard());
            if hard >= 0 && (soft > hard || soft < 0) {
                let message = format!(
                    "service `{name}`: the soft limit of `{limit}` is above its hard limit, {hard}"
                );
                let finding =
                    Diagnostic::error(Code::Consistency, self.entry("ulimits", limit), message);
                self.report.add(finding);
            }
        }
    }

    /// Warns if both attributes set a restart policy. orc uses `deploy.restart_policy`, like Docker.
    pub(super) fn check_restart_policies(&mut self) {
        let (name, service) = (self.name, self.service);
        let policy = service
            .deploy
            .as_ref()
            .and_then(|deploy| deploy.restart_policy.as_ref());
        let (Some(restart), Some(policy)) = (&service.restart, policy) else {
            return;
        };
        let same = match restart.as_str() {
            "no" => "none",
            "always" | "unless-stopped" => "any",
            _ => "on-failure",
        };
        let condition = match policy.condition.as_deref().unwrap_or("any") {
            "no" => "none",
            "always" | "unless-stopped" => "any",
            other => other,
        };
        if condition != same {
            let message = format!(
                "service `{name}`: `restart: {restart}` is ignored because `deploy.restart_policy` is set"
            );
            let finding = Diagnostic::warning(Code::Suspicious, self.place("restart"), message)
                .related(
                    self.place("deploy"),
                    format!("the condition here is `{condition}`"),
                );
            self.report.add(finding.hint("remove one of them"));
        }
    }
}
