//! Answers the calls of a client.
//!
//! `Control/Solve` begins a job, and `Control/Status` streams its progress. `LLBBridge/Solve` builds the image, and
//! `LLBBridge/Return` hands it to the waiting `Control/Solve`, which writes the outputs.

use std::convert::Infallible;
use std::sync::Arc;

use api::node::{BuildCacheRequest, CachePruneRequest};
use hyper::body::Incoming;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioExecutor;
use prost::Message;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use crate::grpc::{Response, many, one, read};
use crate::limits::{ARRIVAL_WAIT, CALLS};
use crate::options::{HOST_GATEWAY, Output, outputs};
use crate::progress::Progress;
use crate::proto::{
    Capability, Empty, FrontendResponse, Name, Options, Platform, Pong, PruneRequest,
    ReturnRequest, SolveRequest, SolveResponse, Update, Usage, UsageRecord, Worker, Workers,
};
use crate::register::Register;
use crate::session::{Session, tunnel};
use crate::{OnTag, Result, Server, build, error, export};

/// The calls and answers of `LLBBridge` that clients may use.
const CALLS_OFFERED: &str = "solve.base return returnmap proto.refarray reference.output frontend.inputs \
    gateway.solve.metadata gateway.solve.evaluate gateway.evaluate";
/// Allows several outputs. The other capabilities let buildx search a remote context for a policy, see `options::NO_LLB`.
const OPERATIONS_OFFERED: &str = "exporter.multiple constraints platform meta.description file.base source.http \
    source.git source.git.fullurl source.git.keepgitdir source.git.httpauth source.git.knownsshhosts \
    source.git.mountsshsock source.git.subdir";

/// One connection. All calls of a job use the same one.
struct Control {
    server: Arc<Server>,
    jobs: Register<Arc<Job>>,
    on_tag: OnTag,
}

/// A running `Control/Solve`.
pub(crate) struct Job {
    pub(crate) server: Arc<Server>,
    pub(crate) request: SolveRequest,
    pub(crate) progress: Progress,
    /// Waits for `Control/Status`, which takes it.
    updates: watch::Sender<Option<mpsc::Receiver<Update>>>,
    returned: watch::Sender<Option<ReturnRequest>>,
}

impl Job {
    /// Returns the session with this id, or else that of the job.
    pub(crate) async fn session(&self, id: Option<&String>) -> Result<Arc<Session>> {
        let found = self
            .server
            .sessions
            .find(id.unwrap_or(&self.request.session));
        (found.await).ok_or_else(|| error("cannot reach the client: it has no session"))
    }
}

pub(crate) async fn serve(server: Arc<Server>, connection: Upgraded, on_tag: OnTag) {
    let jobs = Register::default();
    let control = Arc::new(Control {
        server,
        jobs,
        on_tag,
    });
    let service = hyper::service::service_fn(move |request| {
        let answer = control.clone().answer(request);
        async { Ok::<_, Infallible>(answer.await.unwrap_or_else(Status::into_http)) }
    });
    // An error only means that the client has disconnected. hyper then drops the running calls.
    let _ = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
        .max_concurrent_streams(CALLS)
        .serve_connection(connection, service)
        .await;
}

impl Control {
    async fn answer(self: Arc<Self>, request: http::Request<Incoming>) -> Result<Response> {
        let (head, body) = request.into_parts();
        let id = head.headers.get("buildkit-controlapi-buildid");
        let id = id.and_then(|id| id.to_str().ok()).unwrap_or_default();
        let path = head.uri.path();
        match path.strip_prefix("/moby.buildkit.v1.").unwrap_or(path) {
            "Control/ListWorkers" => one(&workers()),
            "Control/Solve" => one(&self.solve(read(body).await?).await?),
            "Control/Status" => {
                let job = self.job(&read::<Name>(body).await?.name).await?;
                let updates = job.updates.send_replace(None);
                let taken = || error("cannot show the progress: it has a reader already");
                many(ReceiverStream::new(updates.ok_or_else(taken)?))
            }
            // Targets with the same context share such a session.
            "Control/Session" => many(tunnel(self.server.clone(), head.headers, body)),
            "Control/Prune" => one(&self.prune(read(body).await?).await?),
            "Control/DiskUsage" => {
                let mut node = self.server.client.node.clone();
                let bytes = node
                    .build_cache(BuildCacheRequest {})
                    .await?
                    .get_ref()
                    .bytes;
                one(&Usage {
                    records: vec![cache_record(bytes)],
                })
            }
            "frontend.LLBBridge/Ping" => one(&Pong {
                calls: capabilities(CALLS_OFFERED),
                operations: capabilities(OPERATIONS_OFFERED),
            }),
            "frontend.LLBBridge/Solve" => {
                let (request, job) = (read(body).await?, self.job(id).await?);
                let outcome = Some(Box::pin(build::run(&job, request)).await?);
                one(&FrontendResponse { outcome })
            }
            // The image exists since `Solve`.
            "frontend.LLBBridge/Evaluate" => one(&Empty {}),
            "frontend.LLBBridge/Return" => {
                let request = read(body).await?;
                self.job(id).await?.returned.send_replace(Some(request));
                one(&Empty {})
            }
            call => Err(Status::unimplemented(format!(
                "orc does not support BuildKit's call `{call}`"
            ))),
        }
    }

    async fn job(&self, id: &str) -> Result<Arc<Job>> {
        let found = self.jobs.find(id).await;
        found.ok_or_else(|| Status::not_found(format!("the build `{id}` does not exist")))
    }

    async fn solve(&self, request: SolveRequest) -> Result<SolveResponse> {
        let (progress, updates) = Progress::new(&request.id);
        let job = Arc::new(Job {
            server: self.server.clone(),
            request,
            progress,
            updates: watch::Sender::new(Some(updates)),
            returned: watch::Sender::new(None),
        });
        let entry = self.jobs.add(&job.request.id, job.clone());
        let _entry = entry.ok_or_else(|| error("cannot begin the build: its id is in use"))?;
        let result = self.finish(&job).await;
        // A client waits for its `Control/Status`, which would not find a job that has ended.
        let mut updates = job.updates.subscribe();
        let _ = tokio::time::timeout(ARRIVAL_WAIT, updates.wait_for(Option::is_none)).await;
        result.map(|values| SolveResponse { values })
    }

    /// Waits for the image of a job, and writes its outputs. Returns their description.
    async fn finish(&self, job: &Job) -> Result<Options> {
        if job.request.definition.is_some() || !job.request.frontend.is_empty() {
            return Err(error(crate::options::NO_LLB));
        }
        let mut returned = job.returned.subscribe();
        let returned = returned
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|found| found.clone());
        let ReturnRequest {
            outcome,
            error: failure,
        } = returned.unwrap_or_default();
        if let Some(failure) = failure {
            let (code, details) = (Code::from(failure.code), failure.encode_to_vec());
            return Err(Status::with_details(code, failure.message, details.into()));
        }
        let mut values = Options::new();
        let image = outcome.and_then(|outcome| outcome.reference);
        let Some(id) = image.map(|image| image.id).filter(|id| !id.is_empty()) else {
            return Ok(values);
        };
        for (index, output) in outputs(&job.request)?.into_iter().enumerate() {
            let Output::Image(names) = output else {
                export::write(job, &id, index, &output).await?;
                continue;
            };
            let step = job.progress.begin("exporting to image");
            step.note(&format!("writing image {id}"));
            for name in &names {
                step.note(&format!("naming to {name}"));
                (self.on_tag)(&id, name);
            }
            step.end();
            let keys = ["containerimage.digest", "containerimage.config.digest"];
            values.extend(keys.map(|key| (key.to_owned(), id.clone())));
            values.extend((!names.is_empty()).then(|| ("image.name".to_owned(), names.join(","))));
        }
        Ok(values)
    }

    async fn prune(&self, request: PruneRequest) -> Result<UsageRecord> {
        if request.filters.iter().any(|text| !text.is_empty()) {
            return Err(error(
                "cannot prune the build cache: orc supports only the filter `until`",
            ));
        }
        let age = request.keep_nanoseconds;
        let request = CachePruneRequest {
            keep_bytes: request.keep_bytes.try_into().unwrap_or(0),
            keep_since_ms: (age != 0)
                .then(|| api::now_ms().saturating_add_signed(-(age / 1_000_000))),
        };
        let pruned = self.server.client.node.clone().cache_prune(request).await?;
        Ok(cache_record(pruned.get_ref().freed_bytes))
    }
}

/// Describes the builder. Without the label of a snapshotter, buildx pushes through Docker's API, and itself refuses
/// several platforms, attestations and exports of the cache.
fn workers() -> Workers {
    let label = "org.mobyproject.buildkit.worker.moby.host-gateway-ip";
    let worker = Worker {
        id: "orc".to_owned(),
        labels: Options::from([(label.to_owned(), HOST_GATEWAY.to_owned())]),
        platforms: vec![Platform {
            architecture: units::ARCHITECTURE.to_owned(),
            os: "linux".to_owned(),
        }],
    };
    Workers {
        workers: vec![worker],
    }
}

fn capabilities(ids: &str) -> Vec<Capability> {
    let capability = |id: &str| Capability {
        id: id.to_owned(),
        enabled: true,
    };
    ids.split_whitespace().map(capability).collect()
}

fn cache_record(bytes: u64) -> UsageRecord {
    UsageRecord {
        id: "orc".to_owned(),
        bytes: bytes.cast_signed(),
        description: "the build cache of orc".to_owned(),
    }
}
