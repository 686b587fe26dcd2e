//! Reads the metrics that the leader asks for, and takes its weights.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use api::convert::{from_json, to_json};
use api::node::{LoadMessage, Usage};
use cluster::TaskId;
use cluster::compose_spec::Metric;
use cluster::load::{Reading, Readings, STALE_MS, Steering, Weights};
use futures_util::future::join_all;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::{Answers, NodeService};
use crate::core::{AgentCore, Input};
use crate::http::{self, Want};
use crate::limits::{METRICS_PAGE_BYTES, METRICS_PAGE_TIME, METRICS_REDIRECTS};
use crate::run::Event;

impl NodeService {
    /// See `Steer` in `api/proto/node.proto`.
    pub(super) fn follow_leader(
        self,
        mut messages: Streaming<LoadMessage>,
    ) -> Answers<LoadMessage> {
        let (answers, stream) = mpsc::channel(1);
        host_ops::task::spawn(async move {
            let silence = Duration::from_millis(STALE_MS);
            while let Ok(Ok(Some(message))) = timeout(silence, messages.message()).await {
                let Ok(Steering { queries, weights }) = from_json(&message.json, "a steering")
                else {
                    break;
                };
                self.set_weights(weights).await;
                let json = to_json(&self.read_all(queries).await);
                if answers
                    .send_timeout(Ok(LoadMessage { json }), silence)
                    .await
                    .is_err()
                {
                    break;
                }
            }
            self.set_weights(Weights::new()).await;
        });
        Box::pin(ReceiverStream::new(stream))
    }

    async fn set_weights(&self, weights: Weights) {
        // An agent that is stopping changes no rules.
        let _ = self
            .events
            .send(Event::Input(Input::Weights(weights)))
            .await;
    }

    async fn read_all(&self, queries: Vec<(TaskId, Metric)>) -> Readings {
        if queries.is_empty() {
            return Vec::new();
        }
        let processes = self.look(AgentCore::processes).await.unwrap_or_default();
        let sampled = queries
            .iter()
            .filter(|(_, metric)| matches!(metric, Metric::Cpu | Metric::Memory));
        let samples = self
            .sample(sampled.map(|(task, _)| task.to_string()).collect())
            .await;
        let samples = BTreeMap::from_iter(samples.iter().map(|usage| (usage.task.as_str(), usage)));
        let read = async |(task, metric): (TaskId, Metric)| {
            let reading = self
                .read(
                    &metric,
                    processes.get(&task).copied(),
                    samples.get(task.to_string().as_str()).copied(),
                )
                .await;
            (task, metric, reading)
        };
        join_all(queries.into_iter().map(read)).await
    }

    async fn read(
        &self,
        metric: &Metric,
        process: Option<(u32, IpAddr)>,
        usage: Option<&Usage>,
    ) -> Result<Reading, String> {
        let (value, is_counter, at_ms) = match (metric, process, usage) {
            (Metric::Cpu, _, Some(usage)) => (usage.cpu_nanos as f64 / 1e9, true, usage.at_ms),
            (Metric::Memory, _, Some(usage)) => (usage.memory_bytes as f64, false, usage.at_ms),
            (Metric::Connections, Some((pid, _)), _) => {
                let table =
                    async |name| tokio::fs::read_to_string(format!("/proc/{pid}/net/{name}")).await;
                let v4 = table("tcp")
                    .await
                    .map_err(|error| format!("cannot list its connections: {error}"))?;
                (
                    accepted(&(v4 + &table("tcp6").await.unwrap_or_default())) as f64,
                    false,
                    api::now_ms(),
                )
            }
            (Metric::Own { port, path, name }, Some((_, address)), _) => {
                let page =
                    timeout(METRICS_PAGE_TIME, self.fetch((address, *port).into(), path)).await;
                let page = page
                    .unwrap_or_else(|_| Err(format!("it takes longer than {METRICS_PAGE_TIME:?}")));
                let found = page.and_then(|page| series(&page, name));
                let (value, is_counter) = found
                    .map_err(|problem| format!("cannot read `{path}` on port {port}: {problem}"))?;
                (value, is_counter, api::now_ms())
            }
            _ => return Err("its container does not run".to_owned()),
        };
        Ok(Reading {
            value,
            is_counter,
            at_ms,
        })
    }

    /// Returns a page, following redirects.
    async fn fetch(&self, address: SocketAddr, path: &str) -> Result<String, String> {
        let mut path = path.to_owned();
        for _ in 0..=METRICS_REDIRECTS {
            let stream = self
                .net
                .connect(address)
                .await
                .map_err(|error| error.to_string())?;
            let response = http::get(
                stream,
                address,
                &path,
                Want::Text {
                    max_bytes: METRICS_PAGE_BYTES as usize,
                },
            )
            .await?;
            let location = response
                .headers()
                .get(hyper::header::LOCATION)
                .and_then(|value| value.to_str().ok());
            match response.status().as_u16() {
                200 => return Ok(response.into_body()),
                301 | 302 | 303 | 307 | 308 => {
                    path = redirect(location.unwrap_or_default(), address, &path)?
                }
                status => return Err(format!("the response has status {status}")),
            }
        }
        Err(format!("it redirects more than {METRICS_REDIRECTS} times"))
    }
}

/// Counts the established connections on listening ports, in the tables of `/proc/net/tcp` and `tcp6`.
fn accepted(tables: &str) -> usize {
    let ports = |wanted: &'static str| {
        tables.lines().filter_map(move |line| {
            let mut words = line.split_ascii_whitespace();
            let (local, state) = (words.nth(1)?, words.nth(1)?);
            Some(local.rsplit_once(':').filter(|_| state == wanted)?.1)
        })
    };
    let listening = BTreeSet::from_iter(ports("0A"));
    ports("01").filter(|port| listening.contains(port)).count()
}

/// Returns the path that an answer redirects to. A container must not send the engine to another address or port.
fn redirect(location: &str, address: SocketAddr, path: &str) -> Result<String, String> {
    let location = location
        .split('#')
        .next()
        .filter(|text| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic()))
        .ok_or("it redirects to an invalid URL")?;
    let page = path.split('?').next().unwrap_or_default();
    let next = match location.strip_prefix("http:").unwrap_or(location) {
        url if url.starts_with("//") => {
            let end = url[2..].find(['/', '?']).map_or(url.len(), |at| at + 2);
            let (host, rest) = (&url[2..end], &url[end..]);
            [host.to_owned(), format!("{host}:80")]
                .contains(&address.to_string())
                .then(|| format!("/{}", rest.strip_prefix('/').unwrap_or(rest)))
        }
        path if path.starts_with('/') => Some(path.to_owned()),
        query if query.starts_with('?') => Some(format!("{page}{query}")),
        url if url
            .split(['/', '?'])
            .take(1)
            .any(|start| start.contains(':')) =>
        {
            None
        }
        name => Some(format!(
            "{}/{name}",
            page.rsplit_once('/').unwrap_or_default().0
        )),
    };
    next.ok_or_else(|| "it redirects to another address, port or protocol".to_owned())
}

/// Returns the rest of a series after its labels. Their values can contain braces, and an exemplar can follow.
fn after_labels(text: &str) -> Option<&str> {
    let Some(labels) = text.trim_start().strip_prefix('{') else {
        return Some(text);
    };
    let (mut characters, mut is_quoted) = (labels.chars(), false);
    loop {
        match characters.next()? {
            '\\' => _ = characters.next(),
            '"' => is_quoted = !is_quoted,
            '}' if !is_quoted => return Some(characters.as_str()),
            _ => {}
        }
    }
}

/// Returns the sum of the series with a name in an answer for Prometheus, and whether they are counters.
fn series(page: &str, name: &str) -> Result<(f64, bool), String> {
    let (mut sum, mut is_counter) = (
        None,
        ["_total", "_count", "_sum"]
            .iter()
            .any(|end| name.ends_with(end)),
    );
    for line in page.lines().map(str::trim) {
        if let Some(kind) = line
            .strip_prefix("# TYPE ")
            .and_then(|rest| rest.strip_prefix(name)?.strip_prefix(' '))
        {
            is_counter = kind == "counter" || is_counter && kind != "gauge";
        }
        let Some(rest) = line
            .strip_prefix(name)
            .filter(|rest| rest.starts_with([' ', '\t', '{']))
        else {
            continue;
        };
        let number =
            after_labels(rest).and_then(|rest| rest.split_whitespace().next()?.parse::<f64>().ok());
        sum = Some(sum.unwrap_or(0.0) + number.filter(|number| *number >= 0.0).unwrap_or(f64::NAN));
    }
    match sum {
        Some(sum) if sum.is_finite() => Ok((sum, is_counter)),
        Some(_) => Err(format!("`{name}` is negative, or not a number")),
        None => Err(format!("the response does not contain `{name}`")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_with_the_name_are_added_up() {
        for (name, page, expect) in [
            ("jobs", "jobs 4\njobs_done 9\n# jobs 7", Ok((4.0, false))),
            (
                "jobs",
                "jobs{a=\"x} 9\"} 1.5 1700000000\r\njobs{a=\"y\"}\t2e0",
                Ok((3.5, false)),
            ),
            ("jobs", "# TYPE jobs counter\njobs 4", Ok((4.0, true))),
            (
                "jobs_total",
                "# TYPE jobs counter\njobs_total 4",
                Ok((4.0, true)),
            ),
            (
                "jobs_count",
                "# TYPE jobs_count gauge\njobs_count 4",
                Ok((4.0, false)),
            ),
            ("jobs", r#"jobs 500 # {id="a"} 1"#, Ok((500.0, false))),
            (
                "jobs",
                r#"jobs {a="\"}\\"} 7 # {id="a"} 1"#,
                Ok((7.0, false)),
            ),
            ("jobs", "jobs_total 4", Err("does not contain `jobs`")),
            ("jobs", "jobs NaN", Err("not a number")),
            ("jobs", "jobs +Inf", Err("not a number")),
            ("jobs", "jobs{a=\"x\"} 5\njobs{a=\"y\"} -5", Err("negative")),
        ] {
            match (series(page, name), expect) {
                (Err(found), Err(expect)) => assert!(found.contains(expect), "{page}: {found}"),
                (found, expect) => assert_eq!(found, expect.map_err(str::to_owned), "{page}"),
            }
        }
    }

    #[test]
    fn redirects_are_followed_only_on_the_same_address_and_port() {
        for (location, expect) in [
            ("/metrics/", Some("/metrics/")),
            ("http://10.0.0.2:80/b?c#d", Some("/b?c")),
            ("//10.0.0.2", Some("/")),
            ("all", Some("/app/all")),
            ("?b=http://c", Some("/app/metrics?b=http://c")),
            ("http://10.0.0.2:81/", None),
            ("http://10.0.0.2:80@10.0.0.3/", None),
            ("https://10.0.0.2:80/", None),
            ("/a b", None),
        ] {
            let next = redirect(location, ([10, 0, 0, 2], 80).into(), "/app/metrics?a=/");
            assert_eq!(next.ok(), expect.map(str::to_owned), "{location}");
        }
    }

    #[test]
    fn only_accepted_connections_count() {
        let tables = "sl local_address rem_address st\n0: 0200000A:0050 0300000A:9000 01\n1: 0200000A:9001 0400000A:1538 01\n\
                      2: 0200000A:0050 0300000A:9002 06\n0: 00000000000000000000000000000000:0050 0:0000 0A\n";
        assert_eq!(accepted(tables), 1);
    }

    #[test]
    fn fuzz_metrics_are_finite_and_not_negative() {
        let page = "# TYPE jobs counter\njobs{a=\"}\"} 1e308 7\njobs 4.5";
        crate::fuzz::text(&[page], |answer| {
            assert!(
                series(answer, "jobs")
                    .iter()
                    .all(|(sum, _)| (0.0..=f64::MAX).contains(sum))
            );
        });
    }
}
