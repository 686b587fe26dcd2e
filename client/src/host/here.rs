//! Runs the checks that look at this host.

use std::fs;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use compose_spec::{Project, Service, is_device_name};

use super::{
    Findings, abilities, architecture, collectors, labels, lan, limits, mounts, scheduling,
};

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
pub(super) fn check(project: &Project) -> Findings {
    let mut findings = Findings::default();
    mounts::check(project, &mut findings);
    lan::parents(project, host_ops::interface::exists, &mut findings);
    scheduling::check(project, capacity, &mut findings);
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

fn capacity() -> scheduling::Capacity {
    let system = rustix::system::sysinfo();
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let memory = system.totalram.saturating_mul(system.mem_unit.into());
    (memory, cpus as u64 * 1_000_000_000)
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

/// Returns the name of the user with this id. The engine of an ordinary user is root in its namespace.
pub(crate) fn user_name(id: rustix::process::Uid) -> String {
    let outside = host_ops::user_namespace::Ids::of_process().filter(|_| id.is_root());
    let id = outside.map_or(id.as_raw(), |ids| ids.own.0);
    host_ops::names::field_of(id, 0).unwrap_or_else(|| format!("user {id}"))
}
