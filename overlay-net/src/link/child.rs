//! Creates the links of `macvlan` and `ipvlan` networks: those of containers, and parents that the host lacks.

use std::os::fd::{AsRawFd, BorrowedFd};

use netlink_packet_route::RouteNetlinkMessage::NewLink;
use netlink_packet_route::link::{
    self as kernel, InfoData, InfoIpVlan, InfoKind, InfoMacVlan, InfoVlan, IpVlanFlags,
    LinkAttribute, LinkInfo,
};

use super::requests::Requests;
use super::{Links, link_info, link_message, named};
use crate::lan::{IpvlanFlag, IpvlanMode, LanDriver, MacvlanMode};
use crate::{Error, Result};

/// A container's link on a parent interface of the host.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Child<'a> {
    pub(crate) name: &'a str,
    pub(crate) driver: LanDriver,
    /// `None` if the link shares the MAC address of its parent.
    pub(crate) mac: Option<[u8; 6]>,
    /// `None` inherits the MTU of the parent.
    pub(crate) mtu: Option<u32>,
    pub(crate) netns: BorrowedFd<'a>,
}

impl Links {
    /// Creates a link directly in its namespace. It is not up yet.
    pub(crate) fn add_child(&mut self, parent: &super::Link, child: &Child<'_>) -> Result<()> {
        let (kind, info) = driver_info(child.driver);
        let attributes = [
            info,
            LinkAttribute::Link(parent.index),
            LinkAttribute::NetNsFd(child.netns.as_raw_fd()),
        ];
        let mut link = named(child.name, attributes);
        let mac = child.mac.map(|mac| LinkAttribute::Address(mac.into()));
        link.attributes.extend(mac);
        link.attributes.extend(child.mtu.map(LinkAttribute::Mtu));
        self.create(
            link,
            format!(
                "create the container's {kind} interface on `{}`",
                parent.name
            ),
        )
    }

    /// Creates a link that tags its frames with a VLAN id.
    pub(crate) fn add_vlan(&mut self, name: &str, base: &super::Link, id: u16) -> Result<()> {
        let info = link_info(InfoKind::Vlan, InfoData::Vlan(vec![InfoVlan::Id(id)]));
        self.create(
            named(name, [info, LinkAttribute::Link(base.index)]),
            format!("create the VLAN {id} on `{}`", base.name),
        )
    }

    /// Creates a link that leads nowhere. On a kernel without dummy links, a bridge without ports does the same.
    pub(crate) fn add_dead_end(&mut self, name: &str) -> Result<()> {
        let mut create = |kind| {
            let link = named(name, [LinkAttribute::LinkInfo(vec![LinkInfo::Kind(kind)])]);
            self.create(link, "create a parent interface".to_owned())
        };
        match create(InfoKind::Dummy) {
            Err(Error::System { source, .. })
                if source.kind() == std::io::ErrorKind::Unsupported =>
            {
                create(InfoKind::Bridge)
            }
            result => result,
        }
    }
}

impl Requests {
    /// Sets the name and the alias of a link at once, so that the link is never without a sign of its owner.
    pub(crate) fn rename(&mut self, index: u32, name: &str, alias: &str) {
        let attributes = [
            LinkAttribute::IfName(name.to_owned()),
            LinkAttribute::IfAlias(alias.to_owned()),
        ];
        let message = NewLink(link_message(index, attributes));
        self.push(&message, 0, format!("name an interface `{name}`"));
    }
}

fn driver_info(driver: LanDriver) -> (&'static str, LinkAttribute) {
    match driver {
        LanDriver::Macvlan { mode } => {
            let mode = match mode {
                MacvlanMode::Bridge => kernel::MacVlanMode::Bridge,
                MacvlanMode::Private => kernel::MacVlanMode::Private,
                MacvlanMode::Vepa => kernel::MacVlanMode::Vepa,
                MacvlanMode::Passthru => kernel::MacVlanMode::Passthrough,
            };
            let settings = InfoData::MacVlan(vec![InfoMacVlan::Mode(mode)]);
            ("macvlan", link_info(InfoKind::MacVlan, settings))
        }
        LanDriver::Ipvlan { mode, flag } => {
            let mode = match mode {
                IpvlanMode::L2 => kernel::IpVlanMode::L2,
                IpvlanMode::L3 => kernel::IpVlanMode::L3,
                IpvlanMode::L3s => kernel::IpVlanMode::L3S,
            };
            let flags = match flag {
                IpvlanFlag::Bridge => IpVlanFlags::empty(),
                IpvlanFlag::Private => IpVlanFlags::Private,
                IpvlanFlag::Vepa => IpVlanFlags::Vepa,
            };
            let settings = InfoData::IpVlan(vec![InfoIpVlan::Mode(mode), InfoIpVlan::Flags(flags)]);
            ("ipvlan", link_info(InfoKind::IpVlan, settings))
        }
    }
}
