//! The stacks in `examples/stacks` run on a cluster without changes.

use std::fs;
use std::path::Path;

use crate::support::Cluster;

#[test]
#[ignore = "downloads Debian packages for images"]
fn all_examples_run_on_three_nodes() {
    let cluster = Cluster::machines("examples", 3);
    cluster.serve_images();
    cluster.create(&[]);
    for number in 2..=3 {
        cluster.join(number, &[]).ok();
    }
    let n1 = cluster.on(1);
    crate::jobs::add_directory(n1, "local");
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/stacks");
    let examples = fs::read_dir(examples).expect("it is a directory");
    let mut examples: Vec<_> = examples
        .map(|entry| entry.expect("an entry").path())
        .collect();
    examples.sort();
    // These examples have their own scenarios, which also provide their images.
    for example in examples.iter().filter(|path| {
        path.is_dir() && !path.ends_with("traefik") && !path.ends_with("postgres-ha")
    }) {
        n1.shell(&format!(
            "rm -rf stack && cp -a '{}' stack",
            example.display()
        ))
        .ok();
        let orc = |args: &[&str]| {
            n1.orc(
                &[
                    &["--project-directory", "stack", "-f", "stack/compose.yaml"],
                    args,
                ]
                .concat(),
            )
        };
        orc(&["config", "--check", "--target", "cluster"]).ok();
        orc(&["up", "-d", "--wait"]).ok();
        orc(&["down", "-v", "-t", "1"]).ok();
    }
    n1.run("backup target rm -y local").ok();
    cluster.dissolves();
}
