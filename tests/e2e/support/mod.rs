//! Support for scenarios: machines, commands, and checks of their real state.

mod background;
mod browser;
mod cluster;
mod docker;
mod firewall;
mod follower;
mod git;
mod http;
mod images;
mod leftovers;
mod link;
mod load;
mod local_ssh;
mod machine;
mod managers;
mod outcome;
mod random;
mod receiver;
mod registry;
mod servers;
mod turns;
mod uploads;
mod user;
mod wait;

pub(crate) use browser::{Browser, Dashboard};
pub(crate) use cluster::Cluster;
pub(crate) use docker::{Dockerd, tools};
pub(crate) use follower::skip_own_setup;
pub(crate) use git::{GitDaemon, GitServer};
pub(crate) use http::{Response, get};
pub(crate) use images::{axe, conda, image_layout, syslog_servers};
pub(crate) use load::Load;
pub(crate) use machine::Machine;
pub(crate) use outcome::Outcome;
pub(crate) use random::{Random, number_from};
pub(crate) use receiver::Receiver;
pub(crate) use registry::Registry;
pub(crate) use servers::Servers;
pub(crate) use turns::alone;
pub(crate) use uploads::Uploads;
pub(crate) use user::mountable_program;
pub(crate) use wait::{eventually, eventually_some};

/// Returns the path of the program under test: `ORC_TESTS_PROGRAM`, or the one that Cargo has built with the tests.
pub(crate) fn program() -> &'static str {
    static CHOSEN: std::sync::LazyLock<Option<String>> =
        std::sync::LazyLock::new(|| std::env::var("ORC_TESTS_PROGRAM").ok());
    let path = CHOSEN.as_deref().unwrap_or(env!("CARGO_BIN_EXE_orc"));
    assert!(
        path.starts_with('/') && path.ends_with("/orc"),
        "ORC_TESTS_PROGRAM needs an absolute path that ends in /orc, because scripts call the program by that name"
    );
    path
}

/// Returns the path of the program for laptops that only use servers: `ORC_TESTS_CLIENT`, or else [`program`].
pub(crate) fn client() -> String {
    std::env::var("ORC_TESTS_CLIENT").unwrap_or_else(|_| program().to_owned())
}

/// Creates an executable file.
///
/// The kernel does not execute a file that is open for writing, and a process that another test is starting at the same
/// moment inherits all open files. So this process never opens the file itself.
pub(crate) fn write_program(path: &std::path::Path, code: &[u8]) {
    let draft = path.with_extension("draft");
    std::fs::write(&draft, code).expect("write the program");
    let install = std::process::Command::new("install")
        .args([&draft, path])
        .status();
    assert!(install.expect("coreutils is installed").success());
    std::fs::remove_file(draft).expect("remove the draft");
}

/// Returns whether a line of the list is the beginning of this scenario's name.
fn is_listed(list: &str) -> bool {
    let thread = std::thread::current();
    list.lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .any(|name| thread.name().is_some_and(|own| own.starts_with(name)))
}

/// Returns whether each engine gives its containers user namespaces by default.
pub(crate) fn has_user_namespaces() -> bool {
    std::env::var("ORC_TESTS_USERNS").is_ok_and(|mode| mode == "auto")
}
