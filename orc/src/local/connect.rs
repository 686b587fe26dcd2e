//! `orc engine connect`: joins standard input and output to the engine, for a client that has logged in with `ssh`.

mod choice;

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::Path;

use client::Site;
use client::cluster::NodeState;
use client::cluster::access::Credential;
use client::engine::backend;
use client::engine::dirs::{Dirs, SYSTEM_DATA};
use client::failure::{Context, Failure, Outcome};
use client::remote::Greeting;

use crate::limits::ENGINE_GREETING;

pub(super) fn run(data_dir: Option<&Path>, is_read_only: bool, user: Option<&str>) -> Outcome {
    let data = match data_dir {
        Some(data) => Some(data),
        None => choice::uses_system_engine()?.then_some(Path::new(SYSTEM_DATA)),
    };
    if data.is_some_and(choice::needs_sudo) {
        let error = choice::with_sudo()?.exec();
        return Err(
            Failure::new("the engine belongs to root, and `sudo` cannot run")
                .because(&error)
                .hint("log in as root"),
        );
    }
    let dirs = Dirs::new(data)?;
    let doing = || "cannot reach the engine".to_owned();
    if std::env::var_os("SUDO_USER").is_some() {
        writeln!(io::stdout(), "{}", choice::Usage::of(&dirs).line()).doing(doing)?;
    }
    engine::install::boot::mark_server(&dirs);
    let greeting = crate::executor::runtime()?.block_on(greet(&dirs))?;
    let engine = open(&dirs, is_read_only, user).doing(doing)?;
    let unbuffered = |stream: &dyn AsFd| {
        stream
            .as_fd()
            .try_clone_to_owned()
            .map(File::from)
            .doing(doing)
    };
    let (input, mut output, requests) = (
        unbuffered(&io::stdin())?,
        unbuffered(&io::stdout())?,
        engine.try_clone().doing(doing)?,
    );
    let greeting = serde_json::to_string(&greeting).doing(doing)?;
    writeln!(output, "{}{greeting}", Greeting::MARK).doing(doing)?;
    std::thread::spawn(move || (pass_on(input, &requests), requests.shutdown(Shutdown::Both)));
    // The client reports a lost connection.
    let _ = pass_on(engine, output);
    Ok(())
}

/// Connects to the socket that enforces the rights of the SSH key.
fn open(dirs: &Dirs, is_read_only: bool, user: Option<&str>) -> io::Result<UnixStream> {
    match user {
        Some(name) => {
            let mut stream = UnixStream::connect(dirs.user_socket())?;
            let introduction =
                client::api::access::introduction(&Credential::Name(name.to_owned()));
            stream.write_all(&introduction).map(|()| stream)
        }
        None if is_read_only => UnixStream::connect(dirs.reader_socket()),
        None => UnixStream::connect(dirs.socket()),
    }
}

async fn greet(dirs: &Dirs) -> Outcome<Greeting> {
    let site = Site::local(dirs.clone());
    let greeting = async {
        let mut client = site.connect().await?;
        let mut greeting = Greeting {
            data: dirs.data.clone(),
            is_node: site.is_node(),
            is_able: !site.is_node(),
            has_docker: backend::docker_socket(dirs)?.is_some(),
            ..Greeting::default()
        };
        if !greeting.is_node {
            return Ok(greeting);
        }
        // Only a manager knows the state of its cluster.
        let Ok(cluster) = client.cluster().await else {
            greeting.cluster = client.describe().await.ok().map(|node| node.cluster);
            return Ok(greeting);
        };
        let group = &cluster.group;
        greeting.is_able = group.check_quorum().is_ok() && group.reachable_leader().is_some();
        greeting.is_removed =
            group.recovered_at.is_some() || group.removed_according_to().is_some();
        // Without a quorum, the states of the nodes are outdated.
        let silent = cluster.nodes.iter().filter(|view| {
            view.node.state != NodeState::Ready || group.silent.contains_key(&view.node.id)
        });
        greeting.silent_nodes = Some(silent.count());
        greeting.cluster = Some(cluster.id);
        Ok(greeting)
    };
    tokio::time::timeout(ENGINE_GREETING, greeting)
        .await
        .doing(|| "the engine does not respond".to_owned())?
}

/// Copies a stream. `io::copy` would use `splice`, which locks a pipe while it waits for a socket.
fn pass_on(mut from: impl Read, mut to: impl Write) -> io::Result<()> {
    let mut buffer = vec![0; 64 << 10];
    while let count @ 1.. = from.read(&mut buffer)? {
        to.write_all(&buffer[..count])?;
    }
    Ok(())
}
