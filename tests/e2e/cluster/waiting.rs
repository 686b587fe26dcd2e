//! Tasks that cannot run yet show the reason.

use crate::support::Cluster;

#[test]
#[ignore = "slow"]
fn a_task_without_a_node_counts_the_reasons() {
    let cluster = Cluster::new("no-node", 2);
    let n1 = cluster.on(1);
    n1.compose(
        "services:
  web:
    image: orc/demo
    command: [demo, sleep]
    deploy: {placement: {constraints: [node.role == worker, node.labels.disk == ssd]}}\n",
    );
    n1.orc(&["up", "-d"]).exits(1);
    let tasks = n1.orc(&["ps"]);
    tasks.says("no node fits: 2 without `disk=ssd`, 1 without `node.role=worker`");

    n1.orc(&["node", "set", "n2", "--label", "disk=ssd"]).ok();
    n1.orc(&["up", "-d"]).ok();
    assert_eq!(n1.container("web")["Node"], "n2");
    cluster.leaves_nothing();
}
