//! A large directory is copied in several layers.

use crate::support::Machine;

const FILES: &str = r#"
mkdir -p src/a/b src/empty src/private && cd src
head -c 100M /dev/zero > model
head -c 30M /dev/zero | split -b 1M - a/b/part-
for n in $(seq 40); do echo $n > a/$n; done
echo first > private/key && chmod 750 private && chmod 755 a/1
echo 1 > "$(printf 'q\377')" && echo 2 > "$(printf 'q\357\277\275')"
echo linked > one && ln one a/other && ln -s a/b link
touch -d 2020-01-01 a/* a"#;

/// Builds the image, and compares the files of a container with the context. Returns the MiB of the data directory.
fn build(machine: &Machine) -> i64 {
    machine.run("up -d --build -t 0").ok();
    has_the_files_of_the_context(machine);
    let used = machine.shell("du -sm --apparent-size ../data 2>/dev/null | cut -f1");
    used.ok().parse().expect("a number")
}

fn has_the_files_of_the_context(machine: &Machine) {
    let inside = format!("/proc/{}/root/srv/app", machine.pids_of("demo sleep")[0]);
    let describe = |directory: &str| {
        let script = format!(
            "cd {directory} && (find . -mindepth 1 -printf '%p %y %m %Ts %l\\n' -type f -printf '%p %n\\n' -exec cksum {{}} +) | sort"
        );
        machine.shell(&script).ok().to_owned()
    };
    assert_eq!(describe(&inside), describe("src"));
}

#[test]
#[ignore = "slow"]
fn a_change_copies_only_the_layers_of_its_files() {
    let machine = Machine::new("build-large");
    machine.compose("services: {web: {build: ., command: demo sleep}}");
    machine.file("Dockerfile", "FROM orc/demo\nCOPY src /srv/app\n");
    machine.shell(FILES).ok();
    let mut used = build(&machine);
    assert!(used >= 130, "{used} MiB");
    for change in [
        "echo second > private/key",
        "rm a/7 && mkdir a/7 && echo new > a/7/file",
        "chmod 700 a/b && echo more >> one",
        // The earlier content returns with a later time.
        "echo first > private/key && touch -d 2021-01-01 private/key",
        "rm -r private",
    ] {
        machine.shell(&format!("cd src && {change}")).ok();
        let earlier = std::mem::replace(&mut used, build(&machine));
        assert!(used - earlier < 15, "{change}: {earlier} to {used} MiB");
    }

    // The image needs nothing of the cache, and others can build on it.
    machine.run("image prune --cache").ok();
    machine.run("commit web committed").ok();
    machine.compose("services: {web: {image: committed, command: demo sleep}}");
    machine.run("up -d -t 0").ok();
    has_the_files_of_the_context(&machine);
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn a_saved_image_has_all_files_and_no_removed_one() {
    let machine = Machine::new("build-large-saved");
    machine.file("Dockerfile", "FROM scratch\nCOPY --link src /app\n");
    machine.shell(FILES).ok();
    machine.run("image build -t files .").ok();
    machine.shell("rm src/private/key").ok();
    machine.run("image build -t files .").ok();
    machine.run("image save -o files.tar files").ok();
    let names =
        "tar xf files.tar && for layer in blobs/*/*; do tar tf $layer; done 2>/dev/null; true";
    machine.shell(names).says("app/a/40").never_says("key");
    let records = || {
        machine
            .shell("cd \"$ORC_DATA_DIR\"/build; find logs results sources -type f")
            .stdout
    };
    assert_ne!(records(), "");
    machine.run("image prune --all --cache").ok();
    assert_eq!(records(), "");
    machine.run("image load -i files.tar").ok();
    machine.compose("services: {web: {build: ., command: demo sleep}}");
    machine.file(
        "Dockerfile",
        "FROM orc/demo\nCOPY --from=files /app /srv/app\n",
    );
    build(&machine);
    machine.leaves_nothing();
}
