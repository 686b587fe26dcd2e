//! Checks that this host has the files, devices, CPUs and kernel settings that the services of a project need, before
//! anything starts. The engine checks host ports, because it knows its own.

#[cfg(all(target_os = "linux", not(client_only)))]
pub(crate) mod abilities;
pub(crate) mod collectors;
pub(crate) mod docker;
mod findings;
#[cfg_attr(not(all(target_os = "linux", not(client_only))), path = "nowhere.rs")]
mod here;
pub(crate) mod labels;
pub(crate) mod lan;
#[cfg(all(target_os = "linux", not(client_only)))]
mod limits;
mod mounts;
pub(crate) mod scheduling;
pub(crate) mod user_namespace;

pub(crate) use findings::Findings;
pub(crate) use here::{check_all, user_name};
pub(crate) use mounts::mounts_below;

/// Returns the name that images use for the processor of this host.
#[must_use]
pub fn architecture() -> &'static str {
    units::ARCHITECTURE
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::here::check;
    use super::*;
    use crate::project::files::DiskFiles;
    use compose_spec::{LoadRequest, Project, load};

    /// Checks that the diagnostics about a service have a place and contain `expect`, or that there are none if that is empty.
    pub(super) fn expect_findings(
        attributes: &str,
        expect: &str,
        check: impl Fn(&Project) -> Findings,
    ) {
        let directory = tempfile::tempdir().unwrap();
        let image = if attributes.contains("image:") {
            ""
        } else {
            "image: a, "
        };
        let text = format!("services: {{web: {{{image}{attributes}}}}}");
        fs::write(directory.path().join("compose.yaml"), text).unwrap();
        let request = LoadRequest {
            working_dir: directory.path().to_owned(),
            ..LoadRequest::default()
        };
        let loaded = load(&request, &DiskFiles::default());
        assert!(loaded.project.is_some(), "{:?}", loaded.diagnostics);
        let text = compose_spec::render(
            &check(loaded.project.as_ref().unwrap()).place(&loaded),
            &loaded.sources,
            false,
        );
        let found = text.split_whitespace().collect::<Vec<_>>().join(" ");
        let fits = if expect.is_empty() {
            found.is_empty()
        } else {
            found.contains(expect)
        };
        assert!(fits, "{attributes}: {found}");
        assert!(
            found.is_empty() || found.contains("compose.yaml:1:"),
            "{attributes}: {found}"
        );
    }

    #[test]
    fn values_that_this_host_cannot_provide_are_reported_with_their_places() {
        for (attributes, expect) in [
            ("devices: [/dev/null]", ""),
            ("devices: [/dev]", ""),
            (
                "devices: [/dev/no-such]",
                "error: service `web`: this host has no device `/dev/no-such`",
            ),
            ("devices: [/etc/hostname]", "is not a device"),
            ("cpuset: '0'", ""),
            (
                "cpuset: 0-99999",
                "error: service `web`: this host has no CPU",
            ),
            ("cpus: 0.5", ""),
            (
                "cpus: 99999",
                "warning: service `web`: `cpus: 99999` has no effect",
            ),
            (
                "deploy: {resources: {limits: {cpus: '99999'}}}",
                "has no effect",
            ),
            (
                "sysctls: {net.ipv4.ip_forward: 1, net.ipv4.conf.eth0.forwarding: 1}",
                "",
            ),
            ("sysctls: {net/ipv4/ip_forward: 1}", ""),
            (
                "sysctls: {net.ipv4.banana: 1}",
                "this host has no kernel setting `net.ipv4.banana`",
            ),
            ("ulimits: {nofile: 1024}", ""),
            ("ulimits: {nofile: 99999999999}", "this host allows at most"),
            (
                "ulimits: {nofile: -1}",
                "`ulimits.nofile` cannot be unlimited",
            ),
            (
                "blkio_config: {device_read_bps: [{path: /dev/null, rate: 1m}]}",
                "this host has no disk `/dev/null`",
            ),
            (
                "logging: {driver: syslog, options: {syslog-address: 'unixgram:///no/log'}}",
                "at `/no/log` on this host",
            ),
            ("platform: linux", ""),
            (
                "platform: windows/amd64",
                "is for `windows/amd64`, but this host is",
            ),
            ("platform: linux/mips", "is for `linux/mips`"),
        ] {
            expect_findings(attributes, expect, check);
        }
    }
}
