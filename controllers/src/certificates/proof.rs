//! The two things outside of orc that a proof depends on: the addresses of a host, and the user's program for DNS records.

use std::net::IpAddr;
use std::process::Stdio;

use tokio::io::AsyncReadExt;
use tokio::process::Command;
use tokio::time::timeout;

use super::core::Failure;
use super::limits::{ERROR_CHARS, LOOKUP_TIME, PROGRAM_TIME};

/// Returns the addresses of a host.
pub(crate) async fn resolve(host: &str) -> Vec<IpAddr> {
    let found = timeout(LOOKUP_TIME, tokio::net::lookup_host((host, 80))).await;
    found
        .into_iter()
        .flatten()
        .flatten()
        .map(|own| own.ip())
        .collect()
}

/// Calls `PROGRAM ACTION _acme-challenge.HOST. VALUE`. The actions are `present` and `cleanup`.
pub(crate) async fn change_record(
    program: &str,
    action: &str,
    host: &str,
    value: &str,
) -> Result<(), Failure> {
    let name = format!("_acme-challenge.{}.", host.trim_start_matches("*."));
    let mut command = Command::new(program);
    command.args([action, &name, value]).kill_on_drop(true);
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    let run = async {
        let (mut child, mut start) = (command.spawn()?, Vec::new());
        if let Some(mut errors) = child.stderr.take() {
            (&mut errors)
                .take(ERROR_CHARS as u64)
                .read_to_end(&mut start)
                .await?;
            tokio::io::copy(&mut errors, &mut tokio::io::sink()).await?;
        }
        std::io::Result::Ok((child.wait().await?, start))
    };
    let problem = match timeout(PROGRAM_TIME, run).await {
        Ok(Ok((status, _))) if status.success() => return Ok(()),
        Ok(Ok((status, errors))) => {
            // The output can quote a token, and readers see the error of a route.
            tracing::warn!(
                "`{program} {action} {name}`: {}",
                String::from_utf8_lossy(&errors).trim()
            );
            format!("{status}; `orc engine logs` on the leader has its output")
        }
        Ok(Err(error)) => format!("{error}; each manager needs it"),
        Err(_) => format!("it takes longer than {} s", PROGRAM_TIME.as_secs()),
    };
    Err(format!("cannot set the DNS record with `{program}`: {problem}").into())
}
