//! The processes that carry the traffic of containers, and outlive the engine. The relay and WireGuard get their listening
//! socket as standard input.

use std::ffi::{CStr, OsString};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::net::UnixListener;
use std::path::PathBuf;

use cluster::routes;
use host_ops::abilities::Abilities;

/// Runs the relay, and returns its exit code. The argument is the engine's run directory.
pub fn relay_main(args: Vec<OsString>) -> i32 {
    let run = PathBuf::from(args.into_iter().next().unwrap_or_default());
    client::engine::privileges::raise_open_files();
    let serve = |listener| agent::relay::serve(&run, listener, || agent::open_any_shim(&run));
    detach(c"orc-relay").and_then(serve).is_err().into()
}

/// Runs WireGuard, and returns its exit code. The argument is the name of its device.
pub fn wireguard_main(args: Vec<OsString>) -> i32 {
    let name = args.into_iter().next().unwrap_or_default();
    let serve = |listener| agent::wireguard::serve(&name.to_string_lossy(), &listener);
    detach(c"orc-wireguard").and_then(serve).is_err().into()
}

/// Runs the proxy for routes in its container, and returns its exit code. The access log is its standard output.
pub fn proxy_main() -> i32 {
    crate::log::init();
    let run = || {
        proxy::run(proxy::Config {
            http: proxy::bind(routes::HTTP_PORT)?,
            https: proxy::bind(routes::HTTPS_PORT)?,
            health: proxy::bind(routes::HEALTH_PORT)?,
            engine_socket: routes::SOCKET.into(),
            access_log: Box::new(io::stdout()),
        })
    };
    let report = |error: &io::Error| tracing::error!("cannot serve the routes: {error}");
    run().inspect_err(report).is_err().into()
}

/// Gets out of reach of signals for the engine, its login or its unit. Returns the socket.
fn detach(name: &CStr) -> io::Result<UnixListener> {
    let _ = rustix::process::setsid();
    let _ = rustix::thread::set_name(name);
    agent::leave_unit(std::process::id(), &Abilities::detect());
    io::stdin()
        .as_fd()
        .try_clone_to_owned()
        .map(UnixListener::from)
}
