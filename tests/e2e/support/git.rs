//! A git server on the loopback address of a machine: `git http-backend` behind a small CGI server.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::Machine;

/// A repository with a branch `main`, and its working copy in the directory `source`.
pub(crate) struct GitServer<'a> {
    machine: &'a Machine,
    /// The URL of the repository.
    pub(crate) url: String,
}

impl<'a> GitServer<'a> {
    /// Serves an empty repository at the address until the test process exits.
    pub(crate) fn new(machine: &'a Machine, address: &str) -> Self {
        let create = "git init -q --bare -b main served/infra.git && git init -q -b main source";
        machine.shell(create).ok();
        let root = machine.work().join("served");
        let listener = machine.listen(address);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // The client may close the connection at any time.
                let _ = answer(stream, &root);
            }
        });
        Self {
            machine,
            url: format!("http://{address}/infra.git"),
        }
    }

    /// Commits a Compose file, and pushes the commit. Returns its id.
    pub(crate) fn push(&self, file: &str, subject: &str) -> String {
        self.machine.file("source/compose.yaml", file);
        self.commit(subject)
    }

    /// Commits the working copy, and pushes the commit. Returns its id.
    pub(crate) fn commit(&self, subject: &str) -> String {
        let identity = "-c user.name=dev -c user.email=dev@example.org";
        let script = format!(
            "cd source && git add -A && git {identity} commit -q -m '{subject}' && git push -q -f ../served/infra.git main \
             && git rev-parse HEAD"
        );
        self.machine.shell(&script).ok().to_owned()
    }
}

/// Answers one request and closes the connection.
fn answer(stream: TcpStream, root: &Path) -> io::Result<()> {
    let mut reader = BufReader::new(stream.try_clone()?);
    let mut lines = Vec::new();
    loop {
        let mut line = String::new();
        reader.read_line(&mut line)?;
        match line.trim_end() {
            "" => break,
            text => lines.push(text.to_owned()),
        }
    }
    let header = |name: &str| {
        let mut pairs = lines.iter().filter_map(|line| line.split_once(": "));
        let found = pairs.find(|(known, _)| known.eq_ignore_ascii_case(name));
        found.map_or(String::new(), |(_, value)| value.to_owned())
    };
    let mut request = lines.first().map_or("", String::as_str).split(' ');
    let (method, target) = (request.next().unwrap_or(""), request.next().unwrap_or(""));
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let mut body = vec![0; header("Content-Length").parse().unwrap_or(0)];
    reader.read_exact(&mut body)?;
    let mut backend = Command::new("git")
        .arg("http-backend")
        .env("GIT_PROJECT_ROOT", PathBuf::from(root))
        .env("GIT_HTTP_EXPORT_ALL", "1")
        .env("GIT_PROTOCOL", header("Git-Protocol"))
        .env("PATH_INFO", path)
        .env("QUERY_STRING", query)
        .env("REQUEST_METHOD", method)
        .env("CONTENT_TYPE", header("Content-Type"))
        .env("HTTP_CONTENT_ENCODING", header("Content-Encoding"))
        .env("CONTENT_LENGTH", body.len().to_string())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    backend.stdin.take().expect("a pipe").write_all(&body)?;
    let output = backend.wait_with_output()?.stdout;
    let text = String::from_utf8_lossy(&output);
    let status = text
        .strip_prefix("Status: ")
        .and_then(|rest| rest.lines().next());
    let mut stream = stream;
    write!(
        stream,
        "HTTP/1.1 {}\r\nConnection: close\r\n",
        status.unwrap_or("200 OK")
    )?;
    stream.write_all(&output)
}
