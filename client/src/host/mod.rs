//! Checks that this host has the files, devices, CPUs and kernel settings that the services of a project need, before
//! anything starts. The engine checks host ports, because it knows its own.

pub(crate) mod abilities;
pub(crate) mod collectors;
pub(crate) mod docker;
mod findings;
pub(crate) mod labels;
pub(crate) mod lan;
mod limits;
mod mounts;
pub(crate) mod scheduling;
pub(crate) mod user_namespace;

pub(crate) use findings::Findings;
pub(crate) use mounts::mounts_below;

use std::fs;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use compose_spec::{Project, Service, is_device_name};

/// Directories with device descriptions; see the Container Device Interface.
const DEVICE_DESCRIPTIONS: [&str; 2] = ["/etc/cdi", "/var/run/cdi"];

/// Returns the requirements that this host, or the engine of this user, lacks.
pub(crate) fn check_all(project: &Project) -> Findings {
    let mut findings = check(project);
    findings
        .list
        .extend(abilities::check(project, &host_ops::abilities::Abilities::detect()).list);
    findings
}

/// Returns the requirements that this host lacks.
fn check(project: &Project) -> Findings {
    let mut findings = Findings::default();
    mounts::check(project, &mut findings);
    lan::parents(project, &mut findings);
    scheduling::check(project, &mut findings);
    labels::selinux(project, &mut findings);
    findings.list.extend(labels::apparmor(project).list);
    for (name, service) in project
        .services
        .iter()
        .filter(|(_, service)| service.provider.is_none())
    {
        devices(name, service, &mut findings);
        disks(name, service, &mut findings);
        programs(name, service, &mut findings);
        platform(name, service, &mut findings);
        limits::check(name, service, &mut findings);
    }
    findings
}

fn devices(name: &str, service: &Service, findings: &mut Findings) {
    let by_path = service.devices.iter().enumerate();
    for (index, device) in by_path.filter(|(_, device)| !is_device_name(&device.source)) {
        let source = &device.source;
        let problem = match fs::metadata(source) {
            Ok(found) => {
                let kind = found.file_type();
                let is_device = kind.is_char_device() || kind.is_block_device() || kind.is_dir();
                (!is_device).then(|| format!("`{source}` is not a device"))
            }
            Err(_) => Some(format!("this host has no device `{source}`")),
        };
        if let Some(problem) = problem {
            let path = ["devices", &index.to_string(), "source"];
            findings.error(
                name,
                &path,
                format!("service `{name}`: {problem}"),
                "remove it, or load its driver",
            );
        }
    }
    let resources = service
        .deploy
        .as_ref()
        .and_then(|deploy| deploy.resources.as_ref());
    let reserved = resources.and_then(|resources| resources.reservations.as_ref());
    let requests = [
        (&["gpus"][..], !service.gpus.is_empty()),
        (
            &["runtime"][..],
            service.runtime.as_deref() == Some("nvidia"),
        ),
        (
            &["deploy", "resources", "reservations", "devices"][..],
            reserved.is_some_and(|reserved| !reserved.devices.is_empty()),
        ),
    ];
    let is_described = || {
        DEVICE_DESCRIPTIONS
            .iter()
            .any(|directory| has_files(Path::new(directory)))
    };
    let mut requests = requests.into_iter();
    if let Some((path, _)) = requests.find(|(_, is_set)| *is_set && !is_described()) {
        let message =
            format!("service `{name}` needs devices, but this host describes none in `/etc/cdi`");
        let hint = "run `nvidia-ctk cdi generate --output=/etc/cdi/nvidia.yaml`, or for AMD `amd-ctk cdi generate`";
        findings.error(name, path, message, hint);
    }
}

/// Checks the disks whose speed is limited.
fn disks(name: &str, service: &Service, findings: &mut Findings) {
    let limits = service.blkio_config.iter().flat_map(|config| {
        let rates = [
            ("device_read_bps", &config.device_read_bps),
            ("device_read_iops", &config.device_read_iops),
            ("device_write_bps", &config.device_write_bps),
            ("device_write_iops", &config.device_write_iops),
        ];
        rates
            .into_iter()
            .flat_map(|(attribute, rates)| rates.iter().map(move |rate| (attribute, &rate.path)))
    });
    let is_disk =
        |path: &str| fs::metadata(path).is_ok_and(|found| found.file_type().is_block_device());
    for (attribute, path) in limits.filter(|(_, path)| !is_disk(path)) {
        let message = format!("service `{name}`: this host has no disk `{path}`");
        findings.error(
            name,
            &["blkio_config", attribute],
            message,
            "`lsblk -p` lists the disks",
        );
    }
}

fn has_files(directory: &Path) -> bool {
    fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_some())
}

/// Returns whether the engine finds a runtime: it looks for `crun`, `runc` and `youki` in these directories only.
fn is_installed(runtime: &str) -> bool {
    let directories = [
        "/usr/local/sbin",
        "/usr/local/bin",
        "/usr/sbin",
        "/usr/bin",
        "/sbin",
        "/bin",
    ];
    ["crun", "runc", "youki"].contains(&runtime)
        && directories
            .iter()
            .any(|directory| Path::new(directory).join(runtime).is_file())
}

/// Checks log drivers and runtimes that need a program on the host.
fn programs(name: &str, service: &Service, findings: &mut Findings) {
    collectors::check_files(name, service, findings);
    if let Some(runtime) = service
        .runtime
        .as_deref()
        .filter(|runtime| !["orc", "nvidia"].contains(runtime))
        && !is_installed(runtime)
    {
        let message = format!("service `{name}`: this host has no runtime `{runtime}`");
        findings.error(
            name,
            &["runtime"],
            message,
            "install it, or remove `runtime`",
        );
    }
}

/// Returns the name that images use for the processor of this host.
#[must_use]
pub fn architecture() -> &'static str {
    units::ARCHITECTURE
}

/// Checks that this host runs the platform of a service, by itself or with an emulator.
fn platform(name: &str, service: &Service, findings: &mut Findings) {
    let (platform, own) = (
        service.platform.as_deref().unwrap_or_default(),
        architecture(),
    );
    let is_linux = match platform.split_once('/') {
        Some((system, _)) => system == "linux",
        None => !matches!(platform, "windows" | "darwin" | "freebsd"),
    };
    let remove = "remove `platform` if the image is also available for this host's architecture";
    let emulator = units::emulator(&units::processor(platform), own);
    let hint = match emulator.and_then(|entry| host_ops::emulator::advice(&entry)) {
        _ if !is_linux => remove.to_owned(),
        Some(advice) => format!("{advice}, or {remove}"),
        None => return,
    };
    let message = format!("service `{name}` is for `{platform}`, but this host is `linux/{own}`");
    findings.error(name, &["platform"], message, &hint);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::DiskFiles;
    use compose_spec::{LoadRequest, load};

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
