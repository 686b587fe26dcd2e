//! The fields of `docker compose ps`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;

use cluster::view::{PublishedPort, ServiceView, StackView, TaskView};
use cluster::{ContainerState, Health, Task, Timestamp};
use serde_json::{Value, json};

use super::cut;
use super::times::{ago, time};
use crate::Client;
use crate::failure::Outcome;
use crate::status::task_text::TaskText;

/// Maximum length of a command and of the name of a mount, without `--no-trunc`.
const COMMAND_WIDTH: usize = 20;
const MOUNT_WIDTH: usize = 15;

/// One container of a listing.
pub struct Row<'a> {
    pub service: &'a str,
    /// The same as `service`, except for one-off containers, which have their own names.
    pub name: &'a str,
    pub view: &'a ServiceView,
    pub task: &'a TaskView,
    pub words: TaskText,
}

/// Returns the host ports of a running task.
pub fn row_ports<'a>(row: &'a Row<'_>) -> impl Iterator<Item = &'a PublishedPort> {
    let ports = row.view.ports.iter().filter(|_| row.task.task.is_running());
    ports.filter(|port| port.slot.is_none_or(|slot| slot == row.task.task.slot))
}

/// What a listing shows of an image.
#[derive(Clone, Debug, Default)]
pub struct ImageDefaults {
    /// As `NAME=VALUE`.
    pub labels: Vec<String>,
    pub entrypoint: Vec<String>,
    pub command: Vec<String>,
}

/// Describes the containers' images, by image id.
pub async fn images_of(
    client: &mut Client,
    rows: &[Row<'_>],
) -> Outcome<BTreeMap<String, ImageDefaults>> {
    let mut images = BTreeMap::new();
    let containers = rows.iter().filter_map(|row| row.task.task.container());
    for id in containers
        .map(|container| &container.image)
        .filter(|id| !id.is_empty())
    {
        if !images.contains_key(id) {
            // An image may have been removed by force.
            let image = client.image_details(id).await?.unwrap_or_default();
            let config: Value = serde_json::from_slice(&image.config_json).unwrap_or_default();
            let words = |name: &str| {
                serde_json::from_value(config["config"][name].clone()).unwrap_or_default()
            };
            let defaults = ImageDefaults {
                labels: image.labels,
                entrypoint: words("Entrypoint"),
                command: words("Cmd"),
            };
            images.insert(id.clone(), defaults);
        }
    }
    Ok(images)
}

/// The data that all rows share.
pub struct About<'a> {
    pub stack: Option<&'a StackView>,
    pub now: Timestamp,
    /// By image id.
    pub images: &'a BTreeMap<String, ImageDefaults>,
    /// Whether to keep long texts (`--no-trunc`).
    pub whole: bool,
}

impl About<'_> {
    /// Returns a container as a JSON object.
    pub fn object(&self, row: &Row<'_>) -> Value {
        let task = &row.task.task;
        let container = task.container();
        let ended = container.filter(|container| !container.is_alive());
        let addresses: serde_json::Map<String, Value> = task
            .endpoints
            .iter()
            .filter_map(|endpoint| {
                Some((
                    endpoint.network.0.clone(),
                    endpoint.addresses().each().next()?.to_string().into(),
                ))
            })
            .collect();
        let networks: Vec<&str> = task
            .endpoints
            .iter()
            .map(|endpoint| endpoint.network.0.as_str())
            .collect();
        let (mounts, volumes) = self.mounts(row);
        json!({
            "ID": task.id.to_string(),
            "Name": row.task.container_name,
            "Names": row.task.container_name,
            "Project": task.service.stack.0,
            "Service": row.service,
            "Image": task.spec.compose.image.clone().unwrap_or_default(),
            "Command": self.command(row),
            "State": row.words.state,
            "Status": status(row, self.now),
            "Health": health(row),
            "ExitCode": ended.and_then(|container| container.exit.as_ref()).map_or(0, |exit| exit.code),
            "Publishers": publishers(row),
            "Ports": ports(row),
            "Networks": networks.join(","),
            "Mounts": mounts,
            "LocalVolumes": volumes.to_string(),
            "Size": "0B",
            "CreatedAt": time(task.created_at),
            "RunningFor": format!("{} ago", ago(self.now, task.created_at)),
            "Labels": Vec::from_iter(self.labels(row).iter().map(|(name, value)| format!("{name}={value}"))).join(","),
            // Docker compose does not have these fields.
            "Slot": task.slot,
            "Node": match row.task.node.as_str() {
                "" => task.node.to_string(),
                name => name.to_owned(),
            },
            "Pid": container.and_then(|container| container.pid),
            "Restarts": container.map_or(0, |container| container.restarts),
            "Addresses": addresses,
            "Current": row.task.current,
            "ServiceLabels": self.service_labels(row),
            "Detail": row.words.detail,
        })
    }

    fn image(&self, row: &Row<'_>) -> Option<&ImageDefaults> {
        self.images.get(&row.task.task.container()?.image)
    }

    fn command(&self, row: &Row<'_>) -> String {
        let compose = &row.task.task.spec.compose;
        let image = self.image(row);
        let entrypoint = compose
            .entrypoint
            .as_ref()
            .or(image.map(|image| &image.entrypoint));
        // Another entrypoint does not get the image's command.
        let inherited = image.filter(|_| compose.entrypoint.as_ref().is_none_or(Vec::is_empty));
        let command = compose
            .command
            .as_ref()
            .or(inherited.map(|image| &image.command));
        let words = entrypoint.into_iter().chain(command).flatten();
        let text = words.map(String::as_str).collect::<Vec<_>>().join(" ");
        format!("\"{}\"", self.cut(text, COMMAND_WIDTH))
    }

    /// Returns the names of the mounts, and the number of volumes among them.
    fn mounts(&self, row: &Row<'_>) -> (String, usize) {
        let spec = &row.task.task.spec;
        let mut volumes = 0;
        let mut names = Vec::new();
        for mount in &spec.compose.volumes {
            let source = mount.source.clone().unwrap_or_default();
            let name = match mount.kind {
                compose_spec::MountKind::Volume => {
                    volumes += 1;
                    spec.volumes
                        .get(&source)
                        .map_or(source, |name| name.0.clone())
                }
                compose_spec::MountKind::Bind => source,
                _ => continue,
            };
            // Anonymous volumes have no useful name.
            if !name.is_empty() {
                names.push(self.cut(name, MOUNT_WIDTH));
            }
        }
        (names.join(","), volumes)
    }

    /// Returns the labels of the image, of the file and of docker compose. Labels in the file override
    /// those of the image.
    pub fn labels(&self, row: &Row<'_>) -> Vec<(String, String)> {
        let task = &row.task.task;
        let compose = &task.spec.compose;
        let from_image = self
            .image(row)
            .into_iter()
            .flat_map(|image| &image.labels)
            .filter_map(|label| label.split_once('='));
        let mut merged: BTreeMap<&str, &str> = from_image.collect();
        merged.extend(
            compose
                .labels
                .iter()
                .map(|(name, value)| (name.as_str(), value.as_str())),
        );
        let mut labels = Vec::from_iter(
            merged
                .into_iter()
                .map(|(name, value)| (name.to_owned(), value.to_owned())),
        );
        let files = self.stack.map_or(&[][..], |stack| &stack.config_files);
        labels.extend(compose_labels(task, files));
        labels
    }

    /// Returns the labels of the service (`deploy.labels`) in its current spec.
    fn service_labels(&self, row: &Row<'_>) -> Value {
        let service = self.stack.and_then(|stack| stack.services.get(row.service));
        let deploy = service.and_then(|service| service.spec.compose.deploy.as_ref());
        deploy.map_or_else(|| json!({}), |deploy| json!(deploy.labels))
    }

    fn cut(&self, text: String, width: usize) -> String {
        if self.whole { text } else { cut(&text, width) }
    }
}

/// Returns the labels that Docker Compose gives a container. `files` are the Compose files of its stack.
pub fn compose_labels(
    task: &Task,
    files: &[String],
) -> impl Iterator<Item = (String, String)> + use<> {
    let one_off = task.spec.one_off.as_ref();
    let depends: Vec<&str> = task
        .spec
        .compose
        .depends_on
        .keys()
        .map(String::as_str)
        .collect();
    let labels = [
        ("project", task.service.stack.0.clone()),
        (
            "service",
            one_off
                .map_or(&task.service.service, |one_off| &one_off.service)
                .clone(),
        ),
        ("container-number", task.slot.to_string()),
        ("oneoff", one_off.map_or("False", |_| "True").to_owned()),
        ("version", super::COMPOSE_VERSION.to_owned()),
        ("config-hash", task.spec.hash.clone()),
        ("depends_on", depends.join(",")),
        (
            "image",
            task.container()
                .map_or_else(String::new, |container| container.image.clone()),
        ),
    ];
    // These two labels are not stored with the container, so moving the project does not replace it. The files of a
    // Git-managed stack are in no directory of the host.
    let first_file = files
        .first()
        .map(Path::new)
        .filter(|file| file.is_absolute());
    let directory = first_file.and_then(Path::parent);
    let directory =
        directory.map(|directory| ("project.working_dir", directory.display().to_string()));
    let files = (!files.is_empty()).then(|| ("project.config_files", files.join(",")));
    labels
        .into_iter()
        .chain(files)
        .chain(directory)
        .map(|(name, value)| (format!("com.docker.compose.{name}"), value))
}

fn status(row: &Row<'_>, now: Timestamp) -> String {
    if row.words.state == "removing" {
        "Removal In Progress".to_owned()
    } else if row.words.state == crate::status::task_text::UNKNOWN {
        "Unknown".to_owned()
    } else {
        status_text(&row.task.task, now)
    }
}

/// Returns the status of a container whose node answers: `Up 3 seconds (healthy)`.
pub fn status_text(task: &Task, now: Timestamp) -> String {
    let Some(container) = task.container() else {
        return "Created".to_owned();
    };
    let up = || format!("Up {}", ago(now, container.started_at.unwrap_or(now)));
    let ended = |word: &str| {
        let (code, at) = container
            .exit
            .as_ref()
            .map_or((0, now), |exit| (exit.code, exit.at));
        format!("{word} ({code}) {} ago", ago(now, at))
    };
    match container.state {
        ContainerState::Created => "Created".to_owned(),
        ContainerState::Running | ContainerState::Stopping => match container.health {
            Health::None => up(),
            Health::Starting => format!("{} (health: starting)", up()),
            Health::Healthy => format!("{} (healthy)", up()),
            Health::Unhealthy { .. } => format!("{} (unhealthy)", up()),
        },
        ContainerState::Paused => format!("{} (Paused)", up()),
        ContainerState::Restarting { .. } => ended("Restarting"),
        ContainerState::Exited => ended("Exited"),
    }
}

fn health(row: &Row<'_>) -> &'static str {
    match row.task.task.container().map(|container| &container.health) {
        _ if row.task.is_node_down => "",
        Some(Health::Starting) => "starting",
        Some(Health::Healthy) => "healthy",
        Some(Health::Unhealthy { .. }) => "unhealthy",
        Some(Health::None) | None => "",
    }
}

/// Returns the host addresses of a published port. By default it has one of each family.
pub fn hosts(port: &PublishedPort) -> Vec<IpAddr> {
    match port.host_ip {
        Some(ip) => vec![ip],
        None => vec![
            std::net::Ipv4Addr::UNSPECIFIED.into(),
            std::net::Ipv6Addr::UNSPECIFIED.into(),
        ],
    }
}

/// Returns the ports that the file exposes only to other containers: number and protocol.
fn exposed<'a>(row: &'a Row<'_>) -> impl Iterator<Item = (&'a str, &'a str)> {
    let published = |target: &str| row_ports(row).any(|port| port.target.to_string() == target);
    let entries = row
        .task
        .task
        .spec
        .compose
        .expose
        .iter()
        .filter(|_| row.task.task.is_running());
    entries
        .map(|entry| entry.split_once('/').unwrap_or((entry, "tcp")))
        .filter(move |(port, _)| !published(port))
}

fn publishers(row: &Row<'_>) -> Vec<Value> {
    let published = row_ports(row).flat_map(|port| {
        hosts(port).into_iter().map(|host| {
            json!({
                "URL": host.to_string(), "TargetPort": port.target,
                "PublishedPort": port.host_port, "Protocol": port.protocol,
            })
        })
    });
    let exposed = exposed(row).filter_map(|(port, protocol)| {
        let port: u16 = port.parse().ok()?;
        Some(json!({"URL": "", "TargetPort": port, "PublishedPort": 0, "Protocol": protocol}))
    });
    published.chain(exposed).collect()
}

/// Returns the ports column: `0.0.0.0:8080->80/tcp, [::]:8080->80/tcp, 5432/tcp`.
fn ports(row: &Row<'_>) -> String {
    let published = row_ports(row).flat_map(|port| {
        hosts(port).into_iter().map(|host| {
            let host = std::net::SocketAddr::new(host, port.host_port);
            format!("{host}->{}/{}", port.target, port.protocol)
        })
    });
    let exposed = exposed(row).map(|(port, protocol)| format!("{port}/{protocol}"));
    published.chain(exposed).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
#[path = "container_tests.rs"]
mod tests;
