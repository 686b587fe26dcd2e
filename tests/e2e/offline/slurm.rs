//! `examples/slurm/job.sh` in a real Slurm.

use crate::support::{Machine, eventually};

const STACK: &str = "name: study
services:
  cache: {image: 'redis:7', healthcheck: {test: redis-cli ping, interval: 200ms}}
  work:
    image: redis:7
    entrypoint: [sh, -c, 'redis-cli -h cache ping >/results/answer; test -e /results/stay && exec sleep 1000; exit 7']
    init: true
    volumes: ['./results:/results']
    depends_on: {cache: {condition: service_healthy}}
";

#[test]
#[ignore = "downloads Debian packages for images"]
fn a_job_runs_a_bundle_and_leaves_nothing_when_it_ends_or_is_cancelled() {
    skip::unless_installed(&["slurmctld", "slurmd", "sbatch", "munged"]);
    let (home, node) = (Machine::with_images("slurm-home"), Machine::new("slurm"));
    home.compose(STACK)
        .run(&format!("bundle -o {}/study.tar", node.work().display()))
        .ok();
    let repository = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
    node.own_etc("true");
    node.add_user();
    node.shell(&format!(
        "mkdir scratch && cp {repository}/examples/slurm/job.sh . && {repository}/tests/slurm/start"
    ))
    .ok();
    let submit = || {
        node.as_user("rm -f project/results/answer; TMPDIR=$PWD/scratch sbatch --parsable -o job.log job.sh study.tar work project").ok().trim().to_owned()
    };
    let has_answer = || {
        node.shell("cat project/results/answer")
            .to_string()
            .contains("PONG")
    };
    let ends = |job: &str, state: &str| {
        eventually("the job ends", || node.shell("squeue -h").ok().is_empty());
        node.shell(&format!("cat job.log; scontrol show job {job}"))
            .says(state);
        assert!(has_answer());
        node.shell("! ps -u tester -o stat= -o args= | grep -v ^Z && test -z \"$(ls -A scratch)\" && ! grep scratch /proc/mounts").ok();
    };
    ends(&submit(), "ExitCode=7:0");
    node.file("project/results/stay", "");
    let job = submit();
    eventually("the job works", has_answer);
    node.as_user(&format!("scancel {job}")).ok();
    ends(&job, "JobState=CANCELLED");
}
