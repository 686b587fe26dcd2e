//! Connects and damages the networks of test machines over netlink, without the programs `ip` and
//! `nft`.

use std::fs::File;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::{AsFd, AsRawFd};

use futures_util::TryStreamExt;
use rtnetlink::packet_route::link::{InfoKind, LinkAttribute, LinkInfo};
use rtnetlink::packet_route::route::RouteType;
use rtnetlink::{Handle, LinkBridge, LinkUnspec, LinkVeth, RouteMessageBuilder};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// The netlink protocol of nftables.
pub(crate) const NETLINK_NETFILTER: i32 = 12;

/// Opens the network namespace of a process.
pub(crate) fn namespace(pid: u32) -> File {
    File::open(format!("/proc/{pid}/ns/net")).expect("the holder of the namespace lives")
}

/// Runs `work` on a new thread in the namespace.
pub(crate) fn inside<T: Send>(namespace: &File, work: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
                .expect("root may enter a network namespace");
            work()
        });
        thread
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Sets `lo` up in the namespace.
pub(crate) fn loopback_up(namespace: &File) {
    netlink(namespace, async |handle| up(&handle, "lo").await);
}

/// Connects an interface in one namespace to `eth0` in the other. The second namespace uses the
/// first as its gateway.
pub(crate) fn cable(near: (&File, &str, Ipv4Addr), far: &File, far_address: Ipv4Addr) {
    let (near, name, near_address) = near;
    let far_fd = far.as_raw_fd();
    netlink(near, async |handle| {
        let pair = LinkVeth::new(name, "far0").build();
        handle
            .link()
            .add(pair)
            .execute()
            .await
            .expect("a pair of interfaces");
        let index = index(&handle, "far0").await;
        let moved = LinkUnspec::new_with_ifindex(index)
            .setns_by_fd(far_fd)
            .name("eth0".to_owned())
            .build();
        handle
            .link()
            .set(moved)
            .execute()
            .await
            .expect("one end moves over");
        address(&handle, name, near_address).await;
        up(&handle, name).await;
    });
    netlink(far, async |handle| {
        address(&handle, "eth0", far_address).await;
        up(&handle, "eth0").await;
        let default = RouteMessageBuilder::<Ipv4Addr>::new_static()
            .gateway(near_address)
            .build();
        handle
            .route()
            .add(default)
            .execute()
            .await
            .expect("a default route");
    });
}

/// Creates a bridge in the namespace.
pub(crate) fn add_bridge(namespace: &File, name: &str) {
    netlink(namespace, async |handle| {
        let bridge = LinkBridge::new(name).up().build();
        handle
            .link()
            .add(bridge)
            .execute()
            .await
            .expect("a new bridge");
    });
}

/// Connects an interface of a machine to a new port of a bridge in another namespace. A port of that name, left from an
/// earlier connection, is replaced.
pub(crate) fn plug_in(switch: &File, bridge: &str, port: &str, machine: (&File, &str, Ipv4Addr)) {
    let (far, name, far_address) = machine;
    let far_fd = far.as_raw_fd();
    netlink(switch, async |handle| {
        let mut old = handle.link().dump().match_name(port.to_owned()).execute();
        if let Ok(Some(old)) = old.try_next().await {
            // The kernel may have removed it in the meantime, with the other end.
            let _ = handle.link().del_ifindex(old.header.index).execute().await;
        }
        let pair = LinkVeth::new(port, "far0").build();
        handle
            .link()
            .add(pair)
            .execute()
            .await
            .expect("a pair of interfaces");
        let moved = LinkUnspec::new_with_ifindex(index(&handle, "far0").await)
            .setns_by_fd(far_fd)
            .name(name.to_owned())
            .build();
        handle
            .link()
            .set(moved)
            .execute()
            .await
            .expect("one end moves over");
        let plugged = LinkUnspec::new_with_ifindex(index(&handle, port).await)
            .controller(index(&handle, bridge).await)
            .up()
            .build();
        handle
            .link()
            .set(plugged)
            .execute()
            .await
            .expect("the port belongs to the bridge");
    });
    netlink(far, async |handle| {
        address(&handle, name, far_address).await;
        up(&handle, name).await;
    });
}

/// Sets the size of the largest packet that fits through an interface.
pub(crate) fn set_mtu(namespace: &File, name: &str, mtu: u32) {
    netlink(namespace, async |handle| {
        let link = LinkUnspec::new_with_ifindex(index(&handle, name).await);
        let changed = handle.link().set(link.mtu(mtu).build()).execute().await;
        changed.expect("the interface changes");
    });
}

/// Takes an interface up or down.
pub(crate) fn set_link(namespace: &File, name: &str, is_up: bool) {
    netlink(namespace, async |handle| {
        let link = LinkUnspec::new_with_ifindex(index(&handle, name).await);
        let link = if is_up { link.up() } else { link.down() };
        handle
            .link()
            .set(link.build())
            .execute()
            .await
            .expect("the interface changes");
    });
}

/// Routes 127.0.0.0/8 to a gateway instead of the loopback interface.
pub(crate) fn route_loopback(namespace: &File, gateway: Ipv4Addr) {
    inside(namespace, || {
        for name in ["all", "eth0"] {
            let setting = format!("/proc/sys/net/ipv4/conf/{name}/route_localnet");
            std::fs::write(setting, "1").expect("root may route loopback addresses");
        }
    });
    netlink(namespace, async |handle| {
        let message = LinkUnspec::new_with_ifindex(index(&handle, "lo").await)
            .down()
            .build();
        handle
            .link()
            .set(message)
            .execute()
            .await
            .expect("`lo` can be taken down");
        let route = RouteMessageBuilder::<Ipv4Addr>::new_static()
            .destination_prefix(Ipv4Addr::new(127, 0, 0, 0), 8)
            .gateway(gateway)
            .build();
        handle.route().add(route).execute().await.expect("a route");
    });
}

/// Deletes all bridges in the namespace. The kernel notifies its watchers.
pub(crate) fn delete_bridges(namespace: &File) {
    netlink(namespace, async |handle| {
        for index in bridges(&handle).await {
            handle
                .link()
                .del_ifindex(index)
                .execute()
                .await
                .expect("a bridge can be deleted");
        }
    });
}

/// Sets all bridges in the namespace down.
pub(crate) fn lower_bridges(namespace: &File) {
    netlink(namespace, async |handle| {
        for index in bridges(&handle).await {
            let message = LinkUnspec::new_with_ifindex(index).down().build();
            handle
                .link()
                .set(message)
                .execute()
                .await
                .expect("a bridge can be taken down");
        }
    });
}

/// Returns the indexes of all bridges. There must be at least one.
async fn bridges(handle: &Handle) -> Vec<u32> {
    let mut links = handle.link().dump().execute();
    let mut bridges = Vec::new();
    while let Some(link) = links.try_next().await.expect("links can be listed") {
        let is_bridge = |info: &LinkInfo| matches!(info, LinkInfo::Kind(InfoKind::Bridge));
        let infos = link
            .attributes
            .iter()
            .find_map(|attribute| match attribute {
                LinkAttribute::LinkInfo(infos) => Some(infos),
                _ => None,
            });
        if infos.is_some_and(|infos| infos.iter().any(is_bridge)) {
            bridges.push(link.header.index);
        }
    }
    assert!(!bridges.is_empty(), "there is no bridge");
    bridges
}

/// Deletes all nftables tables of this thread's namespace, with one message that names no table.
pub(crate) fn flush_packet_filter() {
    use netlink_sys::{Socket, SocketAddr};
    const BATCH_BEGIN: u16 = 16;
    const BATCH_END: u16 = 17;
    const DELETE_TABLE: u16 = 10 << 8 | 2;
    const REQUEST: u16 = 1;
    /// The subsystem of the batch (`NFNL_SUBSYS_NFTABLES`), in network byte order.
    const NFTABLES: [u8; 4] = [0, 0, 0, 10];
    let mut batch = Vec::new();
    let messages = [
        (BATCH_BEGIN, NFTABLES),
        (DELETE_TABLE, [0; 4]),
        (BATCH_END, NFTABLES),
    ];
    for ((kind, content), sequence) in messages.into_iter().zip(1_u32..) {
        batch.extend(20_u32.to_ne_bytes());
        batch.extend(kind.to_ne_bytes());
        batch.extend(REQUEST.to_ne_bytes());
        batch.extend(sequence.to_ne_bytes());
        batch.extend([0; 4]);
        batch.extend(content);
    }
    let socket = Socket::new(NETLINK_NETFILTER).expect("a netlink socket");
    socket.bind_auto().expect("an address for it");
    socket
        .send_to(&batch, &SocketAddr::new(0, 0), 0)
        .expect("the kernel takes it");
}

async fn address(handle: &Handle, name: &str, address: Ipv4Addr) {
    let index = index(handle, name).await;
    handle
        .address()
        .add_ip(index, IpAddr::V4(address), 24)
        .execute()
        .await
        .expect("an address");
}

async fn up(handle: &Handle, name: &str) {
    let index = index(handle, name).await;
    let message = LinkUnspec::new_with_ifindex(index).up().build();
    handle
        .link()
        .set(message)
        .execute()
        .await
        .expect("the interface goes up");
}

async fn index(handle: &Handle, name: &str) -> u32 {
    let mut links = handle.link().dump().match_name(name.to_owned()).execute();
    links
        .try_next()
        .await
        .expect("links can be listed")
        .expect("the link is there")
        .header
        .index
}

fn netlink(namespace: &File, work: impl AsyncFnOnce(Handle) + Send) {
    inside(namespace, || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a small runtime");
        runtime.block_on(async {
            let (connection, handle, _) = rtnetlink::new_connection().expect("a netlink socket");
            tokio::spawn(connection);
            work(handle).await;
        });
    });
}

/// Adds or removes a route that drops all packets to an address.
pub(crate) fn set_blackhole(namespace: &File, to: Ipv4Addr, exists: bool) {
    netlink(namespace, async |handle| {
        let route = RouteMessageBuilder::<Ipv4Addr>::new_static()
            .destination_prefix(to, 32)
            .kind(RouteType::BlackHole)
            .build();
        let changed = match exists {
            true => handle.route().add(route).execute().await,
            false => handle.route().del(route).execute().await,
        };
        changed.expect("root may change routes");
    });
}

/// Returns the priorities of the routing rules for IPv4.
pub(crate) fn routing_rules(namespace: &File) -> Vec<u32> {
    let mut priorities = Vec::new();
    netlink(namespace, async |handle| {
        let mut rules = handle
            .rule()
            .dump()
            .match_family(rtnetlink::packet_route::AddressFamily::Inet)
            .execute();
        while let Some(rule) = rules.try_next().await.expect("rules can be listed") {
            priorities.extend(
                rule.attributes
                    .iter()
                    .filter_map(|attribute| match attribute {
                        rtnetlink::packet_route::rule::RuleAttribute::Priority(priority) => {
                            Some(*priority)
                        }
                        _ => None,
                    }),
            );
        }
    });
    priorities
}
