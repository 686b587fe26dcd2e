//! Translates resources and limits.

use cluster::Task;
use cluster::compose_spec::{BlkioConfig, Service};
use runtime::limits::DEFAULT_OOM_SCORE_ADJ;
use runtime::{BlockIo, BlockRate, BlockRateKind, Resources, Ulimit};

use crate::limits::{DEFAULT_CPU_SHARES, EXPENDABLE_OOM_SCORE_ADJ};

/// Translates `deploy.resources.limits` and the older attributes. compose-spec has checked that
/// they agree.
///
/// # Errors
///
/// Fails if `storage_opt.size` is not a size.
pub(crate) fn resources(compose: &Service) -> Result<Resources, String> {
    let deploy = compose
        .deploy
        .as_ref()
        .and_then(|deploy| deploy.resources.as_ref());
    let limits = deploy.and_then(|resources| resources.limits.as_ref());
    let reservations = deploy.and_then(|resources| resources.reservations.as_ref());
    let bytes = |value: i64| u64::try_from(value).ok().filter(|bytes| *bytes > 0);
    let memory = compose
        .mem_limit
        .or(limits.and_then(|limits| limits.memory));
    let reservation = compose
        .mem_reservation
        .or(reservations.and_then(|kept| kept.memory));
    Ok(Resources {
        memory_bytes: memory.and_then(|memory| bytes(memory.0)),
        memory_swap_bytes: compose
            .memswap_limit
            .map(|limit| limit.0)
            .filter(|limit| *limit != 0),
        memory_reservation_bytes: reservation.and_then(|memory| bytes(memory.0)),
        cpu_nanos: cpu_nanos(compose, limits.and_then(|limits| limits.cpus)),
        cpu_period_us: compose.cpu_period.and_then(bytes),
        cpu_shares: compose.cpu_shares.and_then(bytes),
        cpuset: compose.cpuset.clone(),
        pids: compose
            .pids_limit
            .or(limits.and_then(|limits| limits.pids))
            .filter(|pids| *pids != 0),
        memory_swappiness: compose
            .mem_swappiness
            .and_then(|value| u64::try_from(value.0).ok()),
        oom_kill_disable: compose.oom_kill_disable,
        oom_score_adj: compose
            .oom_score_adj
            .and_then(|score| i32::try_from(score).ok()),
        shm_bytes: match compose.ipc.as_deref() {
            Some("none") => Some(0),
            _ => compose.shm_size.and_then(|size| bytes(size.0)),
        },
        realtime_us: compose.cpu_rt_runtime.filter(|time| *time != 0),
        realtime_period_us: compose.cpu_rt_period.and_then(bytes),
        written_bytes: compose
            .storage_opt
            .get("size")
            .map(|text| written(text))
            .transpose()?,
        block_io: block_io(compose.blkio_config.as_ref()),
    })
}

/// Returns the limits of a task, with priorities that keep it from outranking the stacks of admins.
pub(super) fn resources_of_task(task: &Task) -> Result<Resources, String> {
    let mut resources = resources(&task.spec.compose)?;
    if task.spec.is_confined() {
        resources.pids = resources.pids.or(Some(cluster::limits::CONFINED_PIDS));
        resources.oom_score_adj = resources
            .oom_score_adj
            .map(|score| score.max(DEFAULT_OOM_SCORE_ADJ));
        resources.cpu_shares = resources
            .cpu_shares
            .map(|shares| shares.min(DEFAULT_CPU_SHARES));
    }
    if task.spec.marks.is_preview || task.service.stack.is_copy() {
        resources.oom_score_adj = resources.oom_score_adj.max(Some(EXPENDABLE_OOM_SCORE_ADJ));
    }
    Ok(resources)
}

pub(super) fn cgroup_parent(task: &Task) -> Option<String> {
    match (task.spec.is_confined(), task.spec.marks.is_preview) {
        (false, _) => task.spec.compose.cgroup_parent.clone(),
        (true, false) => Some(runtime::CONFINED_GROUP.to_owned()),
        (true, true) => Some(runtime::PREVIEW_GROUP.to_owned()),
    }
}

fn written(text: &str) -> Result<u64, String> {
    let bytes = units::parse_size(text).ok().filter(|bytes| *bytes > 0);
    bytes.ok_or_else(|| format!("`storage_opt.size: {text}` is not a size such as `512m` or `10g`"))
}

/// Translates `blkio_config`.
fn block_io(config: Option<&BlkioConfig>) -> BlockIo {
    let Some(config) = config else {
        return BlockIo::default();
    };
    let kinds = [
        (BlockRateKind::BytesRead, &config.device_read_bps),
        (BlockRateKind::BytesWritten, &config.device_write_bps),
        (BlockRateKind::Reads, &config.device_read_iops),
        (BlockRateKind::Writes, &config.device_write_iops),
    ];
    let rates = kinds.into_iter().flat_map(|(kind, rates)| {
        rates.iter().map(move |rate| BlockRate {
            device: rate.path.clone(),
            kind,
            rate: u64::try_from(rate.rate.0).unwrap_or(0),
        })
    });
    BlockIo {
        weight: config.weight.filter(|weight| *weight != 0),
        weights: config
            .weight_device
            .iter()
            .map(|device| (device.path.clone(), device.weight))
            .collect(),
        rates: rates.collect(),
    }
}

/// The default CPU period in microseconds, as in Docker.
const CPU_PERIOD: i64 = 100_000;

fn cpu_nanos(compose: &Service, limit: Option<f64>) -> Option<u64> {
    if let Some(cpus) = compose.cpus.or(limit).filter(|cpus| *cpus > 0.0) {
        // The conversion saturates, and no host has 2^64 billionths of a core.
        return Some((cpus * 1e9).round() as u64);
    }
    let quota = u64::try_from(compose.cpu_quota?)
        .ok()
        .filter(|quota| *quota > 0)?;
    let period = u64::try_from(compose.cpu_period.unwrap_or(CPU_PERIOD))
        .ok()
        .filter(|period| *period > 0)?;
    Some(quota.saturating_mul(1_000_000_000) / period)
}

/// Translates `ulimits`. -1 means unlimited.
pub(super) fn ulimits(compose: &Service) -> Vec<Ulimit> {
    let bound = |value: i64| u64::try_from(value).unwrap_or(u64::MAX);
    compose
        .ulimits
        .iter()
        .map(|(name, limit)| Ulimit {
            name: name.clone(),
            soft: bound(limit.soft()),
            hard: bound(limit.hard()),
        })
        .collect()
}
