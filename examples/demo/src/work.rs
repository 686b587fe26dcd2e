//! `demo work`: a web server with a queue, for examples of scaling and balancing.

use std::cell::Cell;
use std::net::IpAddr;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tokio::sync::Mutex;

use super::http::{Request, Response};
use super::server::{self, Handler};
use super::{Outcome, block_on, hostname, number};

/// Serves until SIGTERM. With `busy`, a request uses the processor instead of waiting.
pub(super) fn run(args: &[String]) -> Outcome {
    let worker = Worker {
        milliseconds: number(args, 1, 10)?.into(),
        is_busy: args.get(2).is_some_and(|word| word == "busy"),
        ..Worker::default()
    };
    block_on(server::run(number(args, 0, 80)?, worker))?;
    Ok(0)
}

#[derive(Default)]
struct Worker {
    milliseconds: Cell<u64>,
    is_busy: bool,
    turn: Mutex<()>,
    begun: Cell<u64>,
    done: Cell<u64>,
}

impl Handler for Worker {
    async fn answer(&self, request: Request, _: IpAddr) -> Response {
        let (begun, done) = (self.begun.get(), self.done.get());
        match (request.method.as_str(), request.path.as_str()) {
            ("GET", "/metrics") => Response::text(
                200,
                format!("jobs_in_progress {}\njobs_total {done}\n", begun - done),
            ),
            ("PUT", "/milliseconds") => match String::from_utf8_lossy(&request.body).trim().parse()
            {
                Ok(milliseconds) => Response::text(
                    200,
                    format!("it was {}\n", self.milliseconds.replace(milliseconds)),
                ),
                Err(_) => Response::text(400, "expected a number\n"),
            },
            _ => {
                self.begun.set(begun + 1);
                self.work().await;
                self.done.set(self.done.get() + 1);
                Response::text(200, format!("done by {}\n", hostname()))
            }
        }
    }
}

impl Worker {
    async fn work(&self) {
        let (_turn, time) = (
            self.turn.lock().await,
            Duration::from_millis(self.milliseconds.get()),
        );
        if !self.is_busy {
            return tokio::time::sleep(time).await;
        }
        let used = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
        let end = used() + time;
        while used() < end {
            tokio::task::yield_now().await;
        }
    }
}
