//! The images that the services of a restored machine run.

use super::{add_directory, store};
use crate::support::{Machine, Registry, eventually};

#[test]
#[ignore = "slow"]
fn a_restored_machine_runs_the_deployed_images_although_their_tags_have_moved() {
    const REGISTRY: &str = "127.0.0.1:5077";
    crate::support::skip_own_setup();
    let old = Machine::new("site-images-old");
    let key = add_directory(&old, "vault");
    let registry = Registry::new(&old, REGISTRY);
    let file = store("consistency: live").replace("image: orc/demo", "build: app");
    old.compose(&format!("{file}  box: {{{}}}", registry.service()))
        .file("app/Dockerfile", "FROM orc/demo\nCOPY release /")
        .file("app/release", "deployed");
    old.run("up -d --wait").ok();
    old.file("app/release", "only built").run("build").ok();
    old.run("backup run")
        .exits(0)
        .says("images without a registry: 1");
    registry.push(&old, "never-deployed");

    let new = Machine::new("site-images-new");
    new.install_restic();
    registry.serve_on(&new, REGISTRY);
    let vault = old.work().join("vault");
    new.run(&format!(
        "cluster restore --no-install --from {} --key {key}",
        vault.display()
    ))
    .exits(0)
    .never_says("its tag points to");
    let built = new.run("-p shop exec -T store demo cat /release");
    assert_eq!(built.ok(), "deployed");
    let pulled = || new.run("-p shop exec -T box /bin/demo cat /etc/hello");
    eventually("the image is pulled", || pulled().code == 0);
    assert_eq!(pulled().ok(), "hello");
}
