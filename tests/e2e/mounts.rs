//! Mount targets that exist in the image, and options of `tmpfs`.

use crate::support::{Machine, Outcome};

fn inside(machine: &Machine, service: &str, tool: &[&str]) -> Outcome {
    machine.orc(&[&["exec", "-T", service, "demo"], tool].concat())
}

/// Creates an image with symbolic links, some of them dangling.
fn create_image_with_links(machine: &Machine) {
    machine.compose("services: {base: {image: orc/demo, command: [demo, sleep]}}\n");
    machine.orc(&["up", "-d"]).ok();
    let links = "mkdir -p links && ln -s /usr/share/zoneinfo/Etc/UTC links/dangling && \
                 ln -s /deep/down links/dir && ln -s ../../../../../escaped links/up && ln -s round links/round";
    machine.shell(links).ok();
    machine.orc(&["cp", "links", "base:/links"]).ok();
    machine.orc(&["commit", "base", "mounts/links:1"]).ok();
    machine.orc(&["down", "-t", "1"]).ok();
}

#[test]
#[ignore = "slow"]
fn a_mount_target_may_be_a_link_a_file_or_missing() {
    let machine = Machine::new("mount-targets");
    create_image_with_links(&machine);
    machine.file("city", "of the host").file("dir/note", "of the host").compose(
        "
services:
  box:
    image: mounts/links:1
    command: [/bin/demo, sleep]
    read_only: true
    volumes:
      - ./city:/links/dangling:ro
      - ./city:/etc/passwd
      - ./city:/links/up
      - ./city:/new/deep/file
      - ./dir:/links/dir
      - ./dir:/newer/dir
    tmpfs: [/links/dir/memory]
    secrets: [{source: key, target: /links/dir-of-secrets/key}]
  round: {image: 'mounts/links:1', command: [demo, sleep], profiles: [wrong], volumes: ['./city:/links/round']}
secrets: {key: {file: city}}
",
    );
    machine.shell("mkdir dir/memory").ok();
    machine.orc(&["up", "-d"]).ok();
    for path in [
        "/links/dangling",
        "/usr/share/zoneinfo/Etc/UTC",
        "/etc/passwd",
        "/escaped",
        "/new/deep/file",
        "/links/dir/note",
        "/deep/down/note",
        "/newer/dir/note",
        "/links/dir-of-secrets/key",
    ] {
        assert_eq!(
            inside(&machine, "box", &["cat", path]).ok(),
            "of the host",
            "{path}"
        );
    }
    inside(&machine, "box", &["write", "/deep/down/memory/file", "x"]).ok();
    assert_eq!(
        machine
            .shell("ls dir/memory; ls /escaped 2>&1 | grep -c 'No such'")
            .ok(),
        "1"
    );
    let round = machine.orc(&["--profile", "wrong", "up", "-d", "round"]);
    round
        .exits(1)
        .says("cannot mount to `/links/round`: Too many levels of symbolic links");
    machine.orc(&["image", "rm", "-f", "mounts/links:1"]);
    machine.leaves_nothing();
}

#[test]
fn tmpfs_accepts_the_options_of_docker() {
    let machine = Machine::new("tmpfs-options");
    machine.compose(
        "
services:
  box:
    image: orc/demo
    command: [demo, sleep]
    tmpfs:
      - /default
      - /exec:exec,noatime
      - /part:size=1%,nr_inodes=1k
      - /owned:uid=7,gid=8,mode=750,ro
      - /etc:mode=1777
    volumes: [{type: tmpfs, target: /long, tmpfs: {size: 1m, mode: 01770}}]
",
    );
    machine.orc(&["up", "-d"]).ok();
    let mounts = inside(&machine, "box", &["cat", "/proc/mounts"]).stdout;
    let options = |target: &str| {
        let line = mounts
            .lines()
            .find(|line| line.split(' ').nth(1) == Some(target));
        line.and_then(|line| line.split(' ').nth(3))
            .expect("it is mounted")
            .to_owned()
    };
    let check = |target: &str, expected: &[&str], unexpected: &[&str]| {
        let found = options(target);
        let has = |option: &&str| found.split(',').any(|own| own == *option);
        assert!(
            expected.iter().all(has) && !unexpected.iter().any(has),
            "{target}: {found}"
        );
    };
    check(
        "/default",
        &["rw", "nosuid", "nodev", "noexec"],
        &["noatime"],
    );
    check("/exec", &["nosuid", "nodev", "noatime"], &["noexec"]);
    check("/part", &["nr_inodes=1024"], &[]);
    assert!(options("/part").contains("size="), "1% of the memory");
    check("/owned", &["ro", "mode=750"], &["rw"]);
    if !crate::support::has_user_namespaces() {
        check("/owned", &["uid=7", "gid=8"], &[]);
    }
    check("/long", &["noexec", "size=1024k", "mode=1770"], &[]);
    for (path, expected) in [
        ("/default", "1777 0:0"),
        ("/owned", "0750 7:8"),
        ("/etc", "1777 0:0"),
        ("/long", "1770 0:0"),
    ] {
        inside(&machine, "box", &["stat", path])
            .exits(0)
            .says(expected);
    }
    machine.leaves_nothing();
}

#[test]
fn invalid_tmpfs_options_are_refused_with_their_location() {
    let machine = Machine::new("tmpfs-invalid");
    for (wrong, reason) in [
        ("/t:nosuch", "`nosuch` is not an option"),
        ("/t:size=big", "size=big"),
        ("/t:mode=9", "mode=9"),
        ("relative", "not an"),
    ] {
        machine.compose(&format!(
            "services:\n  box:\n    image: orc/demo\n    command: [demo, sleep]\n    tmpfs:\n      - '{wrong}'\n"
        ));
        machine
            .orc(&["up", "-d"])
            .exits(1)
            .says("compose.yaml:6:9")
            .says(reason);
    }
    machine.compose("services: {box: {image: orc/demo, command: [demo, sleep]}}\n");
    machine.leaves_nothing();
}

#[test]
fn devices_can_be_mounted_over_other_devices() {
    let machine = Machine::new("mounted-devices");
    machine
        .shell("mkdir -p /dev/orc-test/deep && mknod /dev/orc-test/deep/null c 1 3")
        .ok();
    machine.compose(
        "
services:
  privileged:
    image: orc/demo
    command: [demo, sleep]
    privileged: true
    devices: [/dev/orc-test/deep/null, '/dev/zero:/dev/orc-test/other']
    volumes: ['/dev/zero:/dev/random', '/dev/urandom:/dev/orc-test/deep/urandom']
  all: {image: orc/demo, command: [demo, sleep], privileged: true, init: true, volumes: ['/dev:/dev']}
  terminal: {image: orc/demo, command: [demo, sleep], tty: true, volumes: ['/dev:/dev'], tmpfs: ['/dev/shm:size=1m']}
  plain: {image: orc/demo, command: [demo, sleep], volumes: ['/dev/urandom:/dev/random:ro'], devices: [/dev/orc-test]}
",
    );
    let up = machine.orc(&["up", "-d"]);
    machine.shell("touch /dev/orc-test/later").ok();
    let has = |service: &str, path: &str| inside(&machine, service, &["stat", path]).code == 0;
    let seen = [
        has("privileged", "/dev/orc-test/deep/null") && has("privileged", "/dev/orc-test/other"),
        has("privileged", "/dev/orc-test/deep/urandom"),
        has("all", "/dev/orc-test/later") && has("all", "/dev/pts/ptmx") && has("all", "/dev/fd/0"),
        has("terminal", "/dev/orc-test/later") && has("terminal", "/dev/pts/0"),
        has("plain", "/dev/orc-test/deep/null") && !has("plain", "/dev/orc-test/later"),
    ];
    let write = inside(&machine, "plain", &["write", "/dev/null", "x"]);
    machine.shell("rm -r /dev/orc-test").ok();
    up.ok();
    assert_eq!(seen, [true; 5]);
    write.ok();
    machine.leaves_nothing();
}
