//! Asks Docker for the processes of a container, and for the resources that they use.

use bollard::query_parameters::{StatsOptions, TopOptions};
use futures_util::StreamExt;
use runtime::{ProcessStatus, Result, Stats};
use serde_json::Value;

use super::{Docker, failed};

impl Docker {
    pub(super) async fn top(&self, id: &str) -> Result<Vec<ProcessStatus>> {
        let options = TopOptions {
            ps_args: "-eo pid,ppid,uid,tty,etimes,times,args".to_owned(),
        };
        let table = self
            .api
            .top_processes(&self.name(id), Some(options))
            .await
            .map_err(failed(id))?;
        let process = |row: Vec<String>| {
            let [pid, parent, uid, terminal, age, cpu, command] =
                <[String; 7]>::try_from(row).ok()?;
            Some(ProcessStatus {
                pid: pid.parse().ok()?,
                parent: parent.parse().ok()?,
                uid: uid.parse().ok()?,
                terminal: Some(terminal).filter(|name| name != "?"),
                started_at_ms: api::now_ms().saturating_sub(age.parse::<u64>().ok()? * 1000),
                cpu_ms: cpu.parse::<u64>().ok()? * 1000,
                command,
            })
        };
        Ok(table
            .processes
            .into_iter()
            .flatten()
            .filter_map(process)
            .collect())
    }

    pub(super) async fn sample(&self, id: &str) -> Result<Stats> {
        let pid = self.running(id).await?.pid;
        let mut samples = self.api.stats(
            &self.name(id),
            Some(StatsOptions {
                stream: false,
                one_shot: true,
            }),
        );
        let sample = serde_json::json!(samples.next().await.transpose().map_err(failed(id))?);
        let number = |pointer: &str| sample.pointer(pointer).and_then(Value::as_u64).unwrap_or(0);
        let disks = || {
            sample["blkio_stats"]["io_service_bytes_recursive"]
                .as_array()
                .into_iter()
                .flatten()
        };
        let moved = |op: &str| {
            disks()
                .filter(|disk| {
                    disk["op"]
                        .as_str()
                        .is_some_and(|own| own.eq_ignore_ascii_case(op))
                })
                .filter_map(|disk| disk["value"].as_u64())
                .sum()
        };
        let cache = number("/memory_stats/stats/inactive_file")
            .max(number("/memory_stats/stats/total_inactive_file"));
        // Docker does not count the interfaces that orc has added.
        let (received_bytes, sent_bytes) = runtime::network_bytes(pid);
        Ok(Stats {
            cpu_nanos: number("/cpu_stats/cpu_usage/total_usage"),
            memory_bytes: number("/memory_stats/usage").saturating_sub(cache),
            memory_limit_bytes: Some(number("/memory_stats/limit"))
                .filter(|limit| *limit < crate::machine::memory_bytes()),
            pids: number("/pids_stats/current"),
            read_bytes: moved("read"),
            written_bytes: moved("write"),
            received_bytes,
            sent_bytes,
        })
    }
}
