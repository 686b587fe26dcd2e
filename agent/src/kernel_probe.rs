//! Tries the kernel features that containers need, with the code that real containers use.
//!
//! Reading the kernel's configuration would not be enough: a container cannot see it, and a configured module may be
//! missing on the disk. Nothing here cleans up, so call these functions only from a short-lived process that has its
//! own network and PID namespaces.

use std::io;
use std::net::Ipv4Addr;
use std::path::Path;

use images::snapshot::{self, OverlayMount};
use ipnet::Ipv4Net;
use overlay_net::{BalancerSpec, Net, NetConfig, NetworkV4, PortForward, Protocol};
use rustix::mount::{MountFlags, mount};

use crate::core::translate::{plain_endpoint, plain_network};

/// The probe's working directory, which [`mount_scratch`] covers with an empty tmpfs.
const SCRATCH: &str = "/tmp";
const NAME: &str = "probe";

/// Enters a private mount namespace, and mounts the working directory and a new `/proc` there. Call it first.
pub fn mount_scratch() -> io::Result<()> {
    snapshot::private_namespace()?;
    let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    mount("proc", "/proc", "proc", flags, None)?;
    Ok(mount(NAME, SCRATCH, "tmpfs", flags, None)?)
}

/// Mounts an empty root file system.
pub fn mount_overlay() -> io::Result<()> {
    let create = |name| {
        let path = Path::new(SCRATCH).join(name);
        std::fs::create_dir(&path).map(|()| path)
    };
    let overlay = OverlayMount {
        lower: vec![create("lower")?],
        upper: create("upper")?,
        work: create("work")?,
        volatile: false,
    };
    snapshot::mount(&overlay, &create("root")?).map_err(io::Error::other)
}

/// Creates a network with one member and a published port.
pub async fn create_network() -> overlay_net::Result<()> {
    let gateway = Ipv4Addr::new(192, 0, 2, 1);
    let member = Ipv4Addr::new(192, 0, 2, 2);
    let subnet = Ipv4Net::new_assert(gateway, 24).trunc();
    let config = NetConfig {
        run_dir: SCRATCH.into(),
        engine_id: "00000000".to_owned(),
        is_relayed: false,
        is_translated: false,
        key: None,
    };
    let network = plain_network(NAME, NetworkV4 { subnet, gateway });
    let endpoint = plain_endpoint(NAME, "eth0", member);
    let balancer = BalancerSpec {
        published: vec![PortForward {
            host_ip: None,
            host_port: 8080,
            protocol: Protocol::Tcp,
            target_port: 80,
            // Only a port with several backends needs the kernel's random numbers.
            backends: vec![member.into(), Ipv4Addr::new(192, 0, 2, 3).into()],
        }],
        ..BalancerSpec::default()
    };
    let net = Net::open(config).await?;
    net.ensure_network(&network).await?;
    net.create_netns(NAME).await?;
    net.attach(NAME, &[endpoint]).await?;
    net.set_balancer(&balancer).await.map(drop)
}
