//! Tests with real sockets.

use tokio::sync::oneshot;
use tonic::{Code, Request, Response, Status, Streaming};

use super::*;
use crate::dispatch::dispatch_server::Dispatch;
use crate::dispatch::{
    Assignment, BlobData, BlobRequest, ImportPart, ImportReply, LeaveReply, LeaveRequest, Report,
};

type Stream<T> = tokio_stream::Iter<std::vec::IntoIter<Result<T, Status>>>;

/// A node service that returns the digest as the content of each blob.
struct Echo;

#[tonic::async_trait]
impl Dispatch for Echo {
    type SessionStream = Stream<Assignment>;
    type GetBlobStream = Stream<BlobData>;
    type ObserveStream = Stream<crate::dispatch::Observed>;

    async fn observe(
        &self,
        _: Request<crate::dispatch::ObserveRequest>,
    ) -> Result<Response<Self::ObserveStream>, Status> {
        Err(Status::unimplemented("not here"))
    }

    async fn session(
        &self,
        _: Request<Streaming<Report>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        Err(Status::unimplemented("not here"))
    }

    async fn leave(&self, _: Request<LeaveRequest>) -> Result<Response<LeaveReply>, Status> {
        Err(Status::unimplemented("not here"))
    }

    async fn import(
        &self,
        _: Request<Streaming<ImportPart>>,
    ) -> Result<Response<ImportReply>, Status> {
        Err(Status::unimplemented("not here"))
    }

    async fn check_signature(
        &self,
        _: Request<crate::dispatch::SignatureRequest>,
    ) -> Result<Response<crate::dispatch::SignatureReply>, Status> {
        Err(Status::unimplemented("not here"))
    }

    async fn get_logins(
        &self,
        _: Request<crate::dispatch::LoginsRequest>,
    ) -> Result<Response<crate::dispatch::LoginsReply>, Status> {
        Err(Status::unimplemented("not here"))
    }

    async fn get_blob(
        &self,
        request: Request<BlobRequest>,
    ) -> Result<Response<Self::GetBlobStream>, Status> {
        let data = request.into_inner().digest.into_bytes();
        Ok(Response::new(tokio_stream::iter(vec![Ok(BlobData {
            data,
        })])))
    }
}

struct Served {
    directory: tempfile::TempDir,
    stop: oneshot::Sender<()>,
    server: tokio::task::JoinHandle<()>,
}

/// Starts a server that belongs to user `uid`.
fn serve_as(uid: u32) -> Served {
    let directory = tempfile::tempdir().unwrap();
    let listener = UnixListener::bind(directory.path().join("socket")).unwrap();
    let (stop, stopped) = oneshot::channel();
    let server = tokio::spawn(async move {
        let router = Router::new().with(crate::dispatch_server(Echo));
        let stopped = async {
            let _ = stopped.await;
        };
        serve_for(uid, listener, router, Clients::default(), stopped)
            .await
            .unwrap();
    });
    Served {
        directory,
        stop,
        server,
    }
}

impl Served {
    async fn channel(&self) -> Channel {
        connect(&self.directory.path().join("socket"))
            .await
            .unwrap()
    }

    async fn end(self) {
        self.stop.send(()).unwrap();
        self.server.await.unwrap();
    }
}

#[tokio::test]
async fn the_owner_is_answered() {
    let served = serve_as(rustix::process::geteuid().as_raw());
    let channel = served.channel().await;
    let request = BlobRequest {
        digest: "abc".into(),
    };
    let mut blob = crate::dispatch_client(channel.clone())
        .get_blob(request)
        .await
        .unwrap()
        .into_inner();
    assert_eq!(blob.message().await.unwrap().unwrap().data, b"abc");
    // A missing service is reported as an error, too.
    let missing = crate::node_client(channel)
        .image_list(crate::node::ImageListRequest::default())
        .await;
    assert_eq!(missing.unwrap_err().code(), Code::Unimplemented);
    served.end().await;
}

/// The socket that [`as_a_foreigner`] connects to when this program runs as another user.
const FOREIGNERS_SOCKET: &str = "ORC_TEST_FOREIGNERS_SOCKET";
const NOBODY: u32 = 65_534;

/// The client half of [`a_foreigner_is_refused`]. Without the environment variable it does nothing.
#[tokio::test]
async fn as_a_foreigner() {
    let Some(path) = std::env::var_os(FOREIGNERS_SOCKET) else {
        return;
    };
    let channel = connect(Path::new(&path)).await.unwrap();
    let refused = crate::dispatch_client(channel)
        .get_blob(BlobRequest {
            digest: "abc".into(),
        })
        .await;
    assert_eq!(refused.unwrap_err().code(), Code::PermissionDenied);
}

#[test]
async fn a_foreigner_is_refused() {
    use std::os::unix::fs::PermissionsExt;

    skip::unless_root();
    let served = serve_as(0);
    let socket = served.directory.path().join("socket");
    for (path, mode) in [(served.directory.path(), 0o755), (socket.as_path(), 0o777)] {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
    }
    // Copies this program to a place where every user can execute it.
    let program = served.directory.path().join("foreigner");
    std::fs::copy("/proc/self/exe", &program).unwrap();
    let mut foreigner = tokio::process::Command::new(&program);
    foreigner
        .args(["--exact", "unix::tests::as_a_foreigner"])
        .env(FOREIGNERS_SOCKET, &socket)
        .uid(NOBODY);
    let output = foreigner.output().await.unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success() && text.contains("1 passed"),
        "{text}"
    );
    served.end().await;
}

#[tokio::test]
async fn nobody_listens() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("socket");
    assert!(matches!(
        connect(&path).await,
        Err(ConnectError::Absent { .. })
    ));
    drop(UnixListener::bind(&path).unwrap());
    assert!(path.exists(), "a process that was killed leaves its socket");
    assert!(matches!(
        connect(&path).await,
        Err(ConnectError::Absent { .. })
    ));
}
