//! The thread that sends requests to the kernel. It runs jobs one after the other, in the order of their arrival.
//!
//! More threads would not help, because the kernel has a single lock for its routing tables.

use std::sync::mpsc;

use tokio::sync::oneshot;

use crate::host::Host;
use crate::{Error, Result};

type Job = Box<dyn FnOnce(&mut Host) + Send>;

enum Message {
    Job(Job),
    /// The thread drops the sender when it has ended its work.
    Close(oneshot::Sender<()>),
}

/// Sends jobs to the thread, which ends when it is closed or the last clone is dropped.
#[derive(Debug, Clone)]
pub(crate) struct Worker {
    jobs: mpsc::Sender<Message>,
}

impl Worker {
    /// Starts the thread in the caller's network namespace; `open` creates the object that the jobs use.
    pub(crate) async fn start(
        open: impl FnOnce() -> Result<Host> + Send + 'static,
    ) -> Result<Worker> {
        let (jobs, queue) = mpsc::channel();
        let (ready, opened) = oneshot::channel();
        std::thread::Builder::new()
            .name("orc-net".into())
            .spawn(move || match open() {
                Ok(host) => {
                    // If the receiver is gone, the queue is closed as well, so the loop ends.
                    let _ = ready.send(Ok(()));
                    drop(serve(host, queue));
                }
                Err(error) => {
                    let _ = ready.send(Err(error));
                }
            })
            .map_err(|source| Error::system("start the network worker", source))?;
        opened.await.map_err(|_| Error::Closed)??;
        Ok(Worker { jobs })
    }

    /// Waits for the queued jobs, and ends the thread. Later jobs fail with [`Error::Closed`].
    pub(crate) async fn close(&self) {
        let (done, ended) = oneshot::channel();
        // Both fail once the thread has ended.
        let _ = self.jobs.send(Message::Close(done));
        let _ = ended.await;
    }

    /// Queues a job without waiting for it. Failures are only logged.
    pub(crate) fn post(&self, job: impl FnOnce(&mut Host) -> Result<()> + Send + 'static) {
        let job: Job = Box::new(move |host| {
            if let Err(error) = job(host) {
                tracing::debug!("{error}");
            }
        });
        // If the thread has ended, the job is not needed.
        let _ = self.jobs.send(Message::Job(job));
    }

    /// Runs a job on the thread and returns its result.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut Host) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (done, result) = oneshot::channel();
        let job: Job = Box::new(move |host| {
            // The job is not undone if its caller stopped waiting.
            let _ = done.send(job(host));
        });
        self.jobs
            .send(Message::Job(job))
            .map_err(|_| Error::Closed)?;
        result.await.map_err(|_| Error::Closed)?
    }
}

/// Runs the jobs, and returns the sender of [`Message::Close`].
fn serve(mut host: Host, queue: mpsc::Receiver<Message>) -> Option<oneshot::Sender<()>> {
    for message in queue {
        match message {
            Message::Job(job) => job(&mut host),
            Message::Close(done) => return Some(done),
        }
    }
    None
}
