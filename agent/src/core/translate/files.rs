//! Creates the files that are injected into a container: `hosts`, `resolv.conf`, secrets and
//! configs.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use ::core::net::{IpAddr, Ipv4Addr};
use cluster::Task;
use cluster::view::host_names;
use runtime::InjectedFile;

use super::mounts::trimmed;
use super::{hostname, shares_network, uses_host_network};

/// The address of the DNS server in each network namespace.
pub(crate) const NAMESERVER: &str = "127.0.0.11";

/// Returns all injected files. `blobs` has the contents of secrets and configs by digest. `gateway`
/// is the meaning of `host-gateway`.
///
/// # Errors
///
/// Fails if a content is missing or `extra_hosts` is invalid.
pub(crate) fn files(
    task: &Task,
    blobs: &BTreeMap<String, Vec<u8>>,
    gateway: Option<IpAddr>,
) -> Result<Vec<InjectedFile>, String> {
    let mut list = Vec::new();
    // A container that uses the network of another one also gets its files.
    if !shares_network(task) {
        list.extend([
            hostname_file(task),
            hosts(task, gateway)?,
            resolv_conf(task),
        ]);
    }
    list.retain(|file| !is_replaced(task, &file.target));
    // Programs find the id of their container in the sources of these mounts, by this pattern.
    let directory = format!("docker/containers/{}/", task.id.container_id());
    for file in &mut list {
        file.stored_as = Some(file.target.replace("/etc/", &directory).into());
    }
    for file in &task.spec.files {
        let content = blobs.get(&file.digest);
        let content =
            content.ok_or_else(|| format!("the content of `{}` is missing", file.target))?;
        list.push(InjectedFile {
            uid: file.uid,
            gid: file.gid,
            ..read_only_file(&file.target, content.clone(), file.mode)
        });
    }
    Ok(list)
}

/// Returns whether the service mounts something else at this path.
fn is_replaced(task: &Task, target: &str) -> bool {
    let compose = &task.spec.compose;
    let tmpfs = compose
        .tmpfs
        .iter()
        .map(|entry| entry.split(':').next().unwrap_or(entry));
    let volumes = compose.volumes.iter().map(|mount| mount.target.as_str());
    let files = task.spec.files.iter().map(|file| file.target.as_str());
    volumes
        .chain(tmpfs)
        .chain(files)
        .any(|own| trimmed(own) == target)
}

/// Returns a read-only file that belongs to root.
pub(crate) fn read_only_file(target: &str, content: Vec<u8>, mode: u32) -> InjectedFile {
    InjectedFile {
        target: target.to_owned(),
        begins_with: None,
        host_lines: Vec::new(),
        stored_as: None,
        content,
        mode,
        uid: Some(0),
        gid: Some(0),
        writable: false,
    }
}

fn of_root(target: &str, content: String) -> InjectedFile {
    InjectedFile {
        writable: true,
        ..read_only_file(target, content.into_bytes(), 0o644)
    }
}

fn hostname_file(task: &Task) -> InjectedFile {
    let path = "/etc/hostname";
    match hostname(task) {
        name if name.is_empty() => {
            let of_host = Some("/proc/sys/kernel/hostname".into());
            InjectedFile {
                begins_with: of_host,
                ..of_root(path, String::new())
            }
        }
        name => of_root(path, format!("{name}\n")),
    }
}

/// Creates `/etc/hosts`. Containers in the host's network also get the names that the host has
/// there.
fn hosts(task: &Task, gateway: Option<IpAddr>) -> Result<InjectedFile, String> {
    let path = "/etc/hosts";
    if uses_host_network(task) {
        let text = extra_hosts(task, Some(Ipv4Addr::LOCALHOST.into()))?;
        return Ok(InjectedFile {
            begins_with: Some(path.into()),
            ..of_root(path, text)
        });
    }
    let mut text = String::from("127.0.0.1\tlocalhost\n");
    // Many servers listen on 0.0.0.0 only. If `localhost` also meant `::1`, some clients would try
    // nothing else.
    if task.endpoints.iter().any(|endpoint| endpoint.v6.is_some()) {
        text.push_str(
            "::1\tlocalhost ip6-localhost ip6-loopback\nfe00::\tip6-localnet\nff00::\tip6-mcastprefix\n\
             ff02::1\tip6-allnodes\nff02::2\tip6-allrouters\n",
        );
    }
    text.push_str(&extra_hosts(task, gateway)?);
    let own = host_names(&hostname(task), task.spec.compose.domainname.as_deref()).join(" ");
    for endpoint in &task.endpoints {
        for address in endpoint.addresses().each() {
            line(&mut text, &address.to_string(), &own);
        }
    }
    Ok(of_root(path, text))
}

fn extra_hosts(task: &Task, gateway: Option<IpAddr>) -> Result<String, String> {
    let mut text = String::new();
    for entry in &task.spec.compose.extra_hosts {
        let (name, address) = entry
            .split_once('=')
            .ok_or_else(|| format!("`extra_hosts: {entry}` is not of the form NAME=ADDRESS"))?;
        let address = address.trim_start_matches('[').trim_end_matches(']');
        if address == "host-gateway" {
            let gateway = gateway.ok_or("`host-gateway` needs a network through which the container can reach the host, such as `default`")?;
            line(&mut text, &gateway.to_string(), name);
        } else {
            line(&mut text, address, name);
        }
    }
    Ok(text)
}

fn line(text: &mut String, address: &str, names: &str) {
    // Writing to a string cannot fail.
    let _ = writeln!(text, "{address}\t{names}");
}

/// Creates `/etc/resolv.conf`. Containers in the host's network use its resolvers, unless the service names others.
fn resolv_conf(task: &Task) -> InjectedFile {
    let compose = &task.spec.compose;
    let servers = uses_host_network(task).then_some(compose.dns.as_slice());
    resolver_file(servers, &compose.dns_search, &compose.dns_opt)
}

/// Creates `/etc/resolv.conf` from that of the host. Search domains and options are appended, because the last ones count
/// (resolv.conf(5)). `servers` is `None` for the engine's server, and empty for those of the host.
pub(crate) fn resolver_file(
    servers: Option<&[String]>,
    search: &[String],
    options: &[String],
) -> InjectedFile {
    let (path, mut text) = ("/etc/resolv.conf", String::new());
    if !search.is_empty() {
        let _ = writeln!(text, "search {}", search.join(" "));
    }
    for server in servers.unwrap_or(&[NAMESERVER.to_owned()]) {
        let _ = writeln!(text, "nameserver {server}");
    }
    // Names of services come before those in search domains.
    let always = servers.is_none().then_some("ndots:0");
    let options: Vec<&str> = always
        .into_iter()
        .chain(options.iter().map(String::as_str))
        .collect();
    if !options.is_empty() {
        let _ = writeln!(text, "options {}", options.join(" "));
    }
    let host_lines = match servers {
        Some([]) => Vec::new(),
        _ => ["search", "domain", "options"].map(str::to_owned).into(),
    };
    InjectedFile {
        begins_with: Some(path.into()),
        host_lines,
        ..of_root(path, text)
    }
}
