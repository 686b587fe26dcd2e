//! Checks which of the devices, paths and runtimes this host has that the services of the cluster need.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use cluster::HostNeed;
use cluster::compose_spec::cpu_numbers;
use host_ops::task::spawn_blocking;
use runtime::Runtime;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::backend::Containers;
use crate::limits::{NEED_ANSWER_MS, NEED_RETRY_MS};

/// Needs, and whether this host meets them.
pub(crate) type Answers = Vec<(HostNeed, bool)>;

/// Keeps the answers up to date. No event of the kernel covers all needs, so it repeats the checks while there are any.
pub(crate) async fn answer(
    runtime: Runtime,
    backend: Containers,
    mut asked: watch::Receiver<BTreeSet<HostNeed>>,
    answers: watch::Sender<Answers>,
) {
    // Checks that hang keep their thread, and must not take another one.
    let mut hanging = BTreeMap::<HostNeed, tokio::task::JoinHandle<bool>>::new();
    loop {
        hanging.retain(|_, check| !check.is_finished());
        let needs = asked.borrow_and_update().clone();
        let mut found: Answers = needs.into_iter().map(|need| (need, false)).collect();
        for (need, has) in &mut found {
            if hanging.contains_key(need) {
                continue;
            }
            let (runtime, backend, wanted) = (runtime.clone(), backend.clone(), need.clone());
            let mut check = spawn_blocking(move || provides(&runtime, &backend, &wanted));
            match timeout(Duration::from_millis(NEED_ANSWER_MS), &mut check).await {
                Ok(result) => *has = result.unwrap_or(false),
                Err(_) => _ = hanging.insert(need.clone(), check),
            }
        }
        answers.send_if_modified(|known| std::mem::replace(known, found.clone()) != found);
        tokio::select! {
            Ok(()) = asked.changed() => {}
            () = sleep(Duration::from_millis(NEED_RETRY_MS)), if !found.is_empty() => {}
            else => return,
        }
    }
}

fn provides(runtime: &Runtime, backend: &Containers, need: &HostNeed) -> bool {
    match need {
        // Docker can have NVIDIA's GPUs without a CDI file.
        HostNeed::Device(name) if name.trim_start_matches("nvidia.com/").starts_with("gpu=") => {
            runtime.has_device(name)
                || !runtime.has_device("nvidia.com/gpu=all")
                    && Handle::current().block_on(backend.has_oci_runtime("nvidia"))
        }
        HostNeed::Device(name) => runtime.has_device(name),
        HostNeed::Runtime(name) => Handle::current().block_on(backend.has_oci_runtime(name)),
        HostNeed::Cgroup(path) => runtime.has_cgroup(path),
        HostNeed::Path(path) => match need.parent_interface() {
            Some(parent) => cluster::lan::has_parent(parent, host_ops::interface::exists),
            None => Path::new(path).exists(),
        },
        HostNeed::Cpus(list) => {
            let online = std::fs::read_to_string("/sys/devices/system/cpu/online");
            let online = cpu_numbers(online.unwrap_or_default().trim()).unwrap_or_default();
            let mut wanted = cpu_numbers(list).into_iter().flatten().flatten();
            wanted.all(|cpu| online.iter().any(|range| range.contains(&cpu)))
        }
    }
}
