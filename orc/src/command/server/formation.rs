//! Makes the hosts of `orc server setup` the nodes of one cluster.

use std::net::IpAddr;
use std::time::Duration;

use client::Client;
use client::api::membership::{CreateRequest, JoinRequest, NodeOptions};
use client::cluster::problems::Kind;
use client::cluster::view::ClusterView;
use client::cluster::{Availability, MembershipAction, Node, NodeId, NodeState, Role};
use client::failure::{Failure, Outcome};
use client::remote::Address;
use client::requests::membership::{find_node, short_address};

use super::host::{self, Host};
use super::progress::Progress;
use super::{SetupArgs, VERSION, firewall, nodes};
use crate::command::node;
use crate::global::Global;
use crate::limits::SERVER_LINK_CHECKS;
use crate::output::Output;

const MANAGERS: usize = 3;
const TOKEN_LIFE: Duration = Duration::from_secs(600);

pub(super) struct Formation<'a> {
    address: &'a Address,
    hosts: &'a [Host],
    /// The host whose cluster the others join.
    founder: &'a Host,
    args: &'a SetupArgs,
    /// The cluster as it was before, if it exists and answers.
    before: Option<ClusterView>,
    /// The workers that take the place of lost voters.
    promoted: Vec<(&'a Host, NodeId)>,
}

impl<'a> Formation<'a> {
    pub(super) async fn plan(
        address: &'a Address,
        hosts: &'a [Host],
        founder: &'a Host,
        args: &'a SetupArgs,
    ) -> Self {
        let (mut before, mut workers) = (None, Vec::new());
        for host in hosts
            .iter()
            .filter(|host| host.has("cluster") && !host.needs_rule)
        {
            // The engine may not run before it is installed.
            let Ok(mut client) = host.connect().await else {
                continue;
            };
            if client.is_worker().await {
                workers.extend(client.node_id().await.ok().map(|id| (host, id)));
            } else if before.is_none() {
                before = client.cluster().await.ok();
            }
        }
        let new = hosts.iter().filter(|host| !host.has("cluster")).count();
        let missing = |cluster: &ClusterView| {
            cluster
                .former_voters
                .saturating_sub(nodes::managers(cluster).count() + new)
        };
        let is_active = |id| {
            let mut nodes = before.iter().flat_map(|cluster| &cluster.nodes);
            nodes.any(|view| {
                view.node.id == id && view.node.member.availability == Availability::Active
            })
        };
        let active = workers.into_iter().filter(|(_, id)| is_active(*id));
        let promoted = active.take(before.as_ref().map_or(0, missing)).collect();

        Self {
            address,
            hosts,
            founder,
            args,
            before,
            promoted,
        }
    }

    /// Asks before workers become managers, because these get all secrets.
    pub(super) fn confirm_promotions(&mut self, global: &Global) {
        self.promoted.retain(|(host, _)| {
            let question = format!(
                "The cluster has lost a voter. Make {} a manager?",
                host.name()
            );
            global.ask(&question).unwrap_or(false)
        });
    }

    fn is_single_machine(&self) -> bool {
        self.hosts.len() == 1 && !self.founder.has("cluster")
    }

    /// Returns the step of the plan for a host.
    pub(super) fn step_of(&self, host: &Host) -> Option<&'static str> {
        match self
            .promoted
            .iter()
            .any(|(other, _)| std::ptr::eq(*other, host))
        {
            true => Some("become a manager"),
            false => (!self.is_single_machine() && !host.has("cluster")).then_some("become a node"),
        }
    }

    pub(super) fn firewall_advice(&self) -> Vec<String> {
        firewall::advice(self.hosts, self.before.as_ref())
    }

    /// Names the ports beforehand if a new node is known to have a firewall.
    pub(super) fn mention_firewalls(&self, output: &Output) {
        let mut new = self.hosts.iter().filter(|host| !host.has("cluster"));
        if !self.is_single_machine() && new.any(|host| host.has("firewall")) {
            self.firewall_advice()
                .iter()
                .for_each(|line| output.note(line));
        }
    }

    pub(super) async fn form(&self, progress: &Progress, warnings: &mut Vec<String>) -> Outcome {
        let founder = self.founder;
        if self.is_single_machine() {
            progress.done(founder, "ready", &format!("orc {VERSION}"));
            return Ok(());
        }
        if !founder.has("cluster") {
            progress.working(founder, "creating the cluster");
            warnings.extend(progress.check(
                founder,
                "cannot create a cluster on",
                self.create().await,
            )?);
            progress.working(founder, "waiting");
        }
        for host in self
            .hosts
            .iter()
            .filter(|host| !host.has("cluster") && !std::ptr::eq(*host, founder))
        {
            progress.working(host, "joining");
            warnings.extend(progress.check(host, "cannot add", self.join(host).await)?);
            progress.working(host, "waiting");
        }
        for (host, id) in &self.promoted {
            progress.working(host, "becoming a manager");
            progress.check(host, "cannot promote", self.promote(*id).await)?;
        }
        for host in self.hosts {
            let place = progress.check(host, "cannot finish", self.await_node(host).await)?;
            progress.done(host, "ready", &place);
        }
        self.check_links(warnings).await
    }

    /// Returns the node's role and address once it is ready.
    async fn await_node(&self, host: &Host) -> Outcome<String> {
        let this = host.connect().await?.describe().await?;
        let obstacle = |cluster: &ClusterView| {
            let node = find_node(cluster, &this.name).ok();
            let is_ready = node.is_some_and(|view| view.node.state == NodeState::Ready);
            (!is_ready).then(|| format!("node {} is not ready", this.name))
        };
        nodes::wait(self.address, obstacle).await?;
        Ok(format!("{} at {}", this.role, short_address(&this.address)))
    }

    /// Fails if the nodes cannot exchange the traffic of containers. A check may have met a restarting node.
    async fn check_links(&self, warnings: &mut Vec<String>) -> Outcome {
        let mut manager = self.manager().await?;
        let mut blocked = Vec::new();
        for _ in 0..SERVER_LINK_CHECKS {
            blocked = manager.blocked_links_of_all().await?;
            if blocked.is_empty() {
                break;
            }
        }
        let is_about_setup = |kind| {
            matches!(
                kind,
                Kind::NetworkBroken | Kind::TrafficUnencrypted | Kind::VotersLost
            )
        };
        let problems = manager.problems().await?.into_iter();
        warnings.extend(
            problems
                .filter(|problem| is_about_setup(problem.kind))
                .map(|problem| problem.to_string()),
        );
        match blocked.is_empty() {
            true => Ok(()),
            false => Err(Failure::new("the nodes cannot all reach each other").causes(blocked)),
        }
    }

    fn options(&self, host: &Host) -> Outcome<Option<NodeOptions>> {
        let hostname = host.fact("hostname");
        let label = |name: &str| name.split('.').next().unwrap_or_default().to_owned();
        let others = self.hosts.iter().map(|other| other.fact("hostname"));
        let is_ambiguous = others
            .filter(|other| label(other) == label(hostname))
            .count()
            > 1;
        Ok(Some(NodeOptions {
            // By default, a node is named after the first label of its hostname.
            name: if is_ambiguous {
                hostname.to_owned()
            } else {
                String::new()
            },
            advertise: advertised(host, self.args)?,
            ..NodeOptions::default()
        }))
    }

    async fn create(&self) -> Outcome<Vec<String>> {
        let request = CreateRequest {
            node: self.options(self.founder)?,
            pool: String::new(),
        };
        let created = self.founder.connect().await?.create_cluster(request).await;
        let hint = "choose the network of the nodes with `--advertise-subnet`, or run `orc cluster init` on that host";
        Ok(created.map_err(|failure| failure.hint(hint))?.warnings)
    }

    async fn join(&self, host: &Host) -> Outcome<Vec<String>> {
        let mut manager = self.manager().await?;
        let cluster = manager.cluster().await?;
        // A cluster of an earlier release. This comes before the first join, so that no traffic is ever sent in plain text.
        let is_undecided = async |manager: &mut Client| {
            let problems = manager.problems().await?;
            Outcome::Ok(
                problems
                    .iter()
                    .any(|problem| problem.kind == Kind::TrafficUnencrypted),
            )
        };
        if cluster.nodes.len() == 1 && !cluster.is_encrypted && is_undecided(&mut manager).await? {
            let action = MembershipAction::SetEncrypted(true);
            manager
                .set_membership(&action, "cannot turn on encryption")
                .await?;
        }
        let mut managers = Vec::from_iter(nodes::managers(&cluster));
        let role = match managers.len() < MANAGERS.max(cluster.former_voters) {
            true => Role::Manager,
            false => Role::Worker,
        };
        managers.sort_by_key(|node: &&Node| node.state != NodeState::Ready);
        let token = manager.add_token(role, TOKEN_LIFE, 1, Default::default());
        let request = JoinRequest {
            addresses: managers.into_iter().filter_map(node::address).collect(),
            token: token.await?.to_string(),
            node: self.options(host)?,
            ..JoinRequest::default()
        };
        let mut client = host.connect().await?;
        let mut warnings = client
            .join_cluster(request)
            .await
            .map_err(as_hint_for_join)?
            .warnings;
        // The last step checks the links of all nodes.
        let blocked = client.blocked_links().await.unwrap_or_default();
        warnings.retain(|warning| !blocked.contains(warning));
        Ok(warnings)
    }

    async fn promote(&self, id: NodeId) -> Outcome {
        let mut manager = self.manager().await?;
        manager
            .set_role(id, Role::Manager, "cannot change its role")
            .await
            .map(drop)
    }

    /// Connects to a manager. The address alone would also accept a host that has not joined yet.
    async fn manager(&self) -> Outcome<Client> {
        for address in self.address.split() {
            let mut client = host::connect(&address).await?;
            if client.describe().await?.role == Role::Manager.to_string() {
                return Ok(client);
            }
        }
        Err(
            Failure::new("none of the hosts is a manager of the cluster")
                .hint("add a manager to the address"),
        )
    }
}

/// Says where the options in a hint of `orc join` belong, because this command does not have them.
fn as_hint_for_join(mut failure: Failure) -> Failure {
    if let Failure::Problem(problem) = &mut failure
        && let Some(hint) = problem.hint.as_mut().filter(|hint| hint.contains("`--"))
    {
        *hint = format!("add this host with `orc cluster token` and `orc join` instead: {hint}");
    }
    failure
}

/// Returns the host's address for the other nodes, or an empty text if its engine chooses one.
pub(super) fn advertised(host: &Host, args: &SetupArgs) -> Outcome<String> {
    let Some(subnet) = args.advertise_subnet.filter(|_| !host.has("cluster")) else {
        return Ok(String::new());
    };
    let mut addresses = host.fact("addresses").split(' ');
    let found = addresses.find(|text| {
        text.parse()
            .is_ok_and(|address: IpAddr| subnet.contains(&address))
    });
    found.map(str::to_owned).ok_or_else(|| {
        Failure::new(format!("{} has no address in {subnet}", host.name())).hint(format!(
            "its addresses are {}",
            host.fact("addresses").trim()
        ))
    })
}
