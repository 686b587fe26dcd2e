//! `orc cluster init`: this machine becomes the manager of a new cluster, and keeps its stacks.

use api::control::{ResourcesRequest, SetMembershipRequest};
use api::convert::{from_json, to_json};
use api::membership::{CreateRequest, MembershipReply};
use api::pki::Authority;
use cluster::view::Resources;
use cluster::{Cluster, MembershipAction, NodeDescription, Timestamp};
use ipnet::{IpNet, Ipv4Net};
use tonic::Response;

use super::address::{Addresses, only_address};
use super::{MembershipService, Refused, name_of, reply_with_addresses, subnet};
use crate::node_file::Roster;

impl MembershipService {
    pub(super) async fn create_cluster(
        &self,
        request: CreateRequest,
    ) -> Result<Response<MembershipReply>, Refused> {
        self.check_single()?;
        let options = request.node.unwrap_or_default();
        let machine = self.describe_machine();
        let name = name_of(&options, &machine)?;
        let addresses =
            Addresses::choose(&options, &agent::overlay_device(&self.engine_id), || {
                only_address(&machine.addresses)
            })?;
        let pool = parse_pool(&request.pool)?;
        let authority = Authority::create().map_err(|error| error.to_string())?;
        let taken = self.taken_subnets(&machine).await?;
        let node_subnet = subnet::choose(pool, &authority.id(), &taken)
            .map_err(|reason| Refused::new(reason, "choose another range with `--pool`"))?;

        let number = self
            .state
            .as_ref()
            .map_or(self.node.0, |state| state.number);
        let mut cluster = Cluster {
            is_encrypted: true,
            allows_plain_text: false,
            id: authority.id(),
            authority: (&authority).into(),
            node_subnet,
            pool,
            tokens: Default::default(),
            former_nodes: Default::default(),
            managers: Default::default(),
            created_at: Timestamp::default(),
        };
        cluster.managers.keep_only(number);
        let (identity, key) = self.manager_identity(&cluster)?;
        let mut file = addresses.node_file(identity, name.clone());
        file.roster = Roster::of_only_manager(number, cluster.managers.epoch);
        // If the engine is killed before it writes the file, it is a single machine, and the state's cluster is replaced
        // by the next `init`.
        let action = MembershipAction::Create {
            cluster: Box::new(cluster),
            node: self.node,
            name,
            key,
        };
        self.change(action).await?;
        self.become_node(&file)?;
        Ok(reply_with_addresses(&file, Vec::new()))
    }

    /// Changes the membership in the state of this engine's manager.
    pub(super) async fn change(&self, action: MembershipAction) -> Result<(), Refused> {
        let request = SetMembershipRequest {
            action_json: to_json(&action),
        };
        let mut control = api::control_client(self.manager.clone());
        control.set_membership(request).await?;
        Ok(())
    }

    /// Returns the subnets of the machine's networks, and those that it routes elsewhere.
    async fn taken_subnets(&self, machine: &NodeDescription) -> Result<Vec<IpNet>, Refused> {
        let mut control = api::control_client(self.manager.clone());
        let reply = control.resources(ResourcesRequest {}).await?.into_inner();
        let resources: Resources = from_json(&reply.resources_json, "the networks")?;
        let networks = resources.networks.iter();
        let own = networks.flat_map(|view| view.network.subnets());
        let addresses = machine.addresses.iter().copied().map(IpNet::from);
        Ok(own
            .chain(machine.routes.iter().copied())
            .chain(addresses)
            .collect())
    }
}

fn parse_pool(text: &str) -> Result<Option<Ipv4Net>, Refused> {
    if text.is_empty() {
        return Ok(None);
    }
    let pool = text.parse::<Ipv4Net>().map(|pool| Some(pool.trunc()));
    pool.map_err(|_| {
        Refused::new(
            format!("`{text}` is not an IPv4 range"),
            "write it like `--pool 10.201.0.0/16`",
        )
    })
}
