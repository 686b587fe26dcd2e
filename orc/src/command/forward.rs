//! `orc forward`: makes ports of a service reachable on this machine, without publishing them.

use std::net::Ipv4Addr;

use client::api::node::ForwardPart;
use client::api::tunnel;
use client::cluster::view::{ServiceView, TaskView};
use client::cluster::{DesiredState, Health};
use client::failure::{Context, Failure, Outcome};
use client::status::watch::StackWatch;
use client::{Client, Reply, Site, pick};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tokio_stream::{StreamExt, StreamMap};
use tonic::Streaming;

use crate::global::Global;
use crate::limits::{FORWARD_WAIT, FORWARDS};
use crate::output::Output;
use crate::project;

/// Flags of `orc forward`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  orc forward db 5432          Reach port 5432 of `db` at 127.0.0.1:5432
  orc forward db 15432:5432    Reach it at 127.0.0.1:15432 instead
  orc forward web-2 0:80       Reach one replica on a free local port")]
pub(crate) struct Args {
    /// Replica number [default: the first ready replica]
    #[arg(long, value_name = "NUMBER")]
    index: Option<u32>,
    /// Service to forward to, or a replica such as `web-2`
    service: String,
    /// TCP ports in the container, each with an optional local port
    ///
    /// orc listens on the same port of 127.0.0.1 by default. `15432:5432` listens on local port
    /// 15432 instead, and `0:5432` picks a free local port.
    #[arg(required = true, value_name = "[LOCAL:]PORT", value_parser = parse_ports)]
    ports: Vec<(u16, u16)>,
}

fn parse_ports(text: &str) -> Result<(u16, u16), &'static str> {
    let (local, port) = text.split_once(':').unwrap_or((text, text));
    let local = if local.is_empty() { "0" } else { local };
    match (local.parse(), port.parse()) {
        (Ok(local), Ok(port @ 1..)) => Ok((local, port)),
        _ => Err(
            "expected a TCP port such as `5432` or `15432:5432`; the address is always 127.0.0.1",
        ),
    }
}

/// The replicas that get the connections.
#[derive(Clone)]
struct Target {
    site: Site,
    stack: String,
    service: String,
    index: Option<u32>,
}

/// Forwards connections until the user ends it.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let stack = project::existing_stack(global, output).await?;
    let mut client = global.connect().await?;
    let allowed = client.node.forward(tokio_stream::empty()).await;
    allowed.or_refused("cannot forward ports")?;
    let view = client.project(&stack.name).await?;
    let first = pick::running(&stack, view.as_ref(), &args.service, args.index)?;
    let target = Target {
        site: client.site().clone(),
        stack: stack.name,
        service: first.task.service.service.clone(),
        index: args
            .index
            .or(pick::replica(view.as_ref(), &args.service).map(|(_, slot)| slot)),
    };
    let mut listeners = StreamMap::new();
    for &(local, port) in &args.ports {
        let doing = || format!("cannot listen on 127.0.0.1:{local}");
        let hint = format!(
            "choose another port, or a free one: `orc forward {} 0:{port}`",
            args.service
        );
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, local))
            .await
            .doing(doing);
        let listener = listener.map_err(|failure| failure.hint(hint))?;
        listeners.insert(
            (listener.local_addr().doing(doing)?, port),
            TcpListenerStream::new(listener),
        );
    }
    for (address, port) in listeners.keys() {
        output.line(&format!("{address} -> {}:{port}", args.service));
    }
    output.note("Ctrl-C ends the forwarding.");
    let (mut connections, mut was_full) = (JoinSet::new(), false);
    loop {
        tokio::select! {
            Some(((address, port), socket)) = listeners.next(), if connections.len() < FORWARDS => {
                let socket = socket.and_then(TcpStream::into_std).doing(|| format!("cannot accept a connection on {address}"))?;
                connections.spawn_on(target.clone().serve(socket, port), &target.site.runtime());
                if connections.len() == FORWARDS && !std::mem::replace(&mut was_full, true) {
                    output.warning(&format!("{FORWARDS} connections are open; further ones wait until one ends"));
                }
            }
            Some(ended) = connections.join_next() => if let Ok(Err(failure)) = ended {
                output.warning(&failure.while_doing(&format!("cannot forward to `{}`", args.service)).in_one_line());
            },
        }
    }
}

type Tunnel = (Streaming<ForwardPart>, mpsc::Sender<ForwardPart>);

impl Target {
    async fn serve(self, socket: std::net::TcpStream, port: u16) -> Outcome {
        let socket =
            TcpStream::from_std(socket).doing(|| "cannot use the connection".to_owned())?;
        let opened = self.connect(port).await;
        let (mut incoming, outgoing) = opened.inspect_err(|_| _ = socket.set_zero_linger())?;
        // The user's program reports a reset.
        if tunnel::join(socket, &mut incoming, &outgoing).await.is_ok() {
            // Ending the call earlier would discard the bytes that are on their way.
            let _ = tokio::time::timeout(FORWARD_WAIT, incoming.message()).await;
        }
        Ok(())
    }

    /// Connects to the best replica. While the service is being replaced, moved or started, it waits for that.
    async fn connect(&self, port: u16) -> Outcome<Tunnel> {
        // The user may have stopped the engine on purpose.
        let mut client = self
            .site
            .running()
            .await?
            .ok_or_else(|| Failure::new("the engine is not running"))?;
        let deadline = Instant::now() + FORWARD_WAIT;
        let (mut view, mut watch) = (client.project(&self.stack).await?, None::<StackWatch>);
        let mut may_wait = true;
        loop {
            let service = view
                .as_ref()
                .and_then(|view| view.services.get(&self.service));
            match service.and_then(|service| self.best(service)) {
                None if may_wait && service.is_some_and(client::status::activity::is_active) => {}
                None => {
                    return Err(Failure::new("it is not running")
                        .hint(format!("see `orc why {}`", self.service)));
                }
                Some(task) if may_wait && is_starting(task) => {}
                Some(task) => match open(&client, task, port).await {
                    Err((_, is_gone)) if may_wait && is_gone => {}
                    opened => return opened.map_err(|(failure, _)| failure),
                },
            }
            let changed = async {
                match &mut watch {
                    Some(watch) => watch.changed().await,
                    None => StackWatch::open_project(&mut client, &self.stack)
                        .await
                        .map(|own| watch = Some(own)),
                }
            };
            may_wait = matches!(timeout_at(deadline, changed).await, Ok(Ok(())));
            view = watch.as_ref().map_or(view, |watch| watch.view().cloned());
        }
    }

    fn best<'a>(&self, service: &'a ServiceView) -> Option<&'a TaskView> {
        let tasks = service.tasks.values();
        tasks
            .filter(|view| {
                view.task.is_alive() && view.task.desired == DesiredState::Run && !view.is_node_down
            })
            .filter(|view| self.index.is_none_or(|index| index == view.task.slot))
            .min_by_key(|view| (!view.task.is_ready(), !view.current, view.task.slot))
    }
}

/// An unhealthy replica gets connections at once, because the user may want to look at it.
fn is_starting(view: &TaskView) -> bool {
    (view.task.container()).is_some_and(|own| matches!(own.health, Health::Starting))
}

/// A failure comes with whether the container or its node is gone, which the state will soon show.
async fn open(client: &Client, task: &TaskView, port: u16) -> Result<Tunnel, (Failure, bool)> {
    let mut client = client.at(task).await.map_err(|failure| (failure, true))?;
    let (outgoing, parts) = tunnel::channel();
    let first = ForwardPart {
        task: task.task.id.to_string(),
        port: port.into(),
        data: Vec::new(),
    };
    let request = client.request(tokio_stream::once(first).chain(ReceiverStream::new(parts)));
    match client.node.forward(request).await {
        Ok(incoming) => Ok((incoming.into_inner(), outgoing)),
        Err(status) => Err((
            client::refusal(&task.container_name, &status),
            status.code() == tonic::Code::NotFound,
        )),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_port_may_have_another_local_one() {
        for (text, expect) in [
            ("5432", Some((5432, 5432))),
            ("15432:5432", Some((15432, 5432))),
            (":80", Some((0, 80))),
            ("0", None),
            ("70000", None),
            ("53/udp", None),
            ("0.0.0.0:80:80", None),
        ] {
            assert_eq!(super::parse_ports(text).ok(), expect, "{text}");
        }
    }
}
