//! An SSH user who may run `sudo` reaches the engine that has their data.

use crate::support::Machine;

#[test]
fn an_address_keeps_the_engine_that_is_in_use() {
    skip::unless_installed(&["sudo"]);
    crate::support::skip_own_setup();
    let machine = Machine::new("ssh-engines");
    machine.add_user();
    machine.install_local_ssh();
    machine
        .file(
            "sudoers",
            "Defaults !pam_acct_mgmt, !fqdn\ntester ALL=(root) NOPASSWD: /run/programs/orc engine connect\n",
        )
        .shell("install -m 440 sudoers /run")
        .ok();
    machine
        .shell("mount -t tmpfs none /var/lib && mount --bind /run/sudoers /etc/sudoers")
        .ok();
    let as_root =
        |words: &str| machine.shell(&format!("env -u ORC_DATA_DIR /run/programs/orc {words}"));
    let remote = |directory: &str, words: &str| {
        machine.as_user(&format!(
            "unset ORC_DATA_DIR; PATH=/run/ssh:$PATH orc -H ssh://server{directory} {words}"
        ))
    };
    let rootless = "$HOME/.local/share/orc";

    machine.compose("services: {db: {image: orc/demo, command: demo sleep, volumes: ['data:/data']}}\nvolumes: {data: {}}");
    remote("", "-p user up -d").ok();
    as_root("ls").ok();
    assert_eq!(remote("", "volume ls -q").ok(), "user_data");

    remote("", "-p user down -v").ok();
    remote("", "-p user up -d").ok();
    assert_eq!(as_root("volume ls -q").ok(), "");

    // A stack that is down still has its data.
    remote("", "-p user down").ok();
    as_root("-p root up -d").ok();
    as_root("-p root down").ok();
    remote("", "volume ls")
        .exits(1)
        .says("/.local/share/orc` for the rootless engine")
        .says("/var/lib/orc` for root's");
    assert_eq!(remote(rootless, "volume ls -q").ok(), "user_data");
    assert_eq!(remote("/var/lib/orc", "volume ls -q").ok(), "root_data");

    remote(rootless, "volume rm user_data").ok();
    assert_eq!(remote("", "volume ls -q").ok(), "root_data");
    as_root("engine stop").ok();
}
