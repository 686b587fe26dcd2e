//! Previews while leaders fail.

use super::{answers, delete, end, exec, file, follow, lacks, previews, push, serves};
use crate::support::{Cluster, GitServer, eventually};

#[test]
#[ignore = "slow"]
fn each_preview_serves_its_own_commit_although_leaders_die_during_the_changes() {
    skip::unless_installed(&["curl"]);
    let cluster = Cluster::with_managers("preview-failover", 3, 0);
    let n1 = cluster.on(1);
    let server = GitServer::new(n1, "10.0.0.11:3000");
    follow(n1, &server, "volumes: delete", "--insecure --interval 1s");
    exec(n1, "shop", "write /data/row paid");
    let production = || {
        (
            n1.run("-p shop ps -q").ok().to_owned(),
            exec(n1, "shop", "cat /data/row"),
        )
    };
    let before = production();
    // Each listing takes a moment, so the kills hit different phases of a sync.
    let kill_leader = |listings: usize| {
        let leader = cluster.leader(1);
        n1.run("git sync -d infra").ok();
        (0..listings).for_each(|_| drop(n1.run("ls -q")));
        cluster.on(leader).kill_engine();
        cluster.on(leader).run("ls");
        cluster.becomes_healthy(leader, 3);
    };

    // These names normalize alike.
    let [lower, upper] = ["preview/a-b", "preview/A_b"];
    let commits = [
        push(n1, lower, &file("lower", "")),
        push(n1, upper, &file("upper", "")),
    ];
    kill_leader(0);
    let name = serves(n1, lower, &commits[0], "lower");
    let other = serves(n1, upper, &commits[1], "upper");
    exec(n1, &name, "write /data/row draft");

    let update = format!(
        "cd source && git checkout -q {} && sed -i s/lower/second/ compose.yaml \
         && git -c user.name=dev -c user.email=dev@example.org commit -qam Update \
         && git push -q ../served/infra.git HEAD:{lower} && git rev-parse HEAD && git checkout -q main",
        commits[0]
    );
    let updated = n1.shell(&update).ok().to_owned();
    let forced = push(n1, upper, &file("forced", ""));
    kill_leader(2);
    serves(n1, lower, &updated, "second");
    serves(n1, upper, &forced, "forced");
    assert_eq!(exec(n1, &name, "cat /data/row"), "draft");
    lacks(n1, &other, "/data/row");

    delete(n1, upper);
    kill_leader(1);
    eventually("one preview is left", || {
        previews(n1).len() == 1 && !n1.run("volume ls -q").ok().contains(&other)
    });
    serves(n1, lower, &updated, "second");
    answers(n1, "http://shop.localhost", "production");
    assert_eq!((production(), "paid"), (before.clone(), before.1.as_str()));
    end(n1);
    cluster.dissolves();
}
