//! An ordinary user's laptop deploys to servers through the real `ssh`.

use std::process::Stdio;

use crate::pushing::with_input;
use crate::support::{Cluster, GitDaemon, Machine, Outcome, Uploads, eventually};

/// Servers, and a laptop whose user can log in on each as `git@nNUMBER`.
pub(crate) struct Site {
    daemons: Vec<GitDaemon>,
    pub(crate) laptop: Machine,
    pub(crate) cluster: Cluster,
}

impl Site {
    pub(crate) fn new(name: &str, servers: usize) -> Self {
        skip::unless_installed(&["ssh"]);
        let mut cluster = Cluster::machines(name, servers + 1);
        let laptop = cluster.take_last();
        laptop.add_user_with(&crate::support::client());
        let mut config = "Host *\n StrictHostKeyChecking accept-new\n LogLevel error\n IdentitiesOnly yes\n IdentityFile ~/key\n".to_owned();
        laptop.as_user("cd; mkdir .ssh; for key in key reader; do ssh-keygen -qt ed25519 -N '' -f $key; done").ok();
        let [key, reader] = ["key", "reader"]
            .map(|name| laptop.shell(&format!("cat ~/{name}.pub")).ok().to_owned());
        let mut daemons = Vec::new();
        for number in 1..=servers {
            let server = cluster.on(number);
            server.file(
                "served/authorized_keys",
                &format!("{key}\ncommand=\"orc engine connect --read-only\",restrict {reader}\n"),
            );
            let script = format!(
                "#!/bin/sh\necho Welcome\nORC_DATA_DIR={} exec {} \"$@\"\n",
                server.data().display(),
                server.orc_path()
            );
            server
                .file("served/orc", &script)
                .shell("install -D served/orc served/bin/orc")
                .ok();
            // It would start outside of the machine.
            server
                .shell(&format!("ORC_ENGINE_IDLE=0 {} ls", server.orc_path()))
                .ok();
            daemons.push(GitDaemon::ssh(server, &format!("10.0.0.1{number}:22")));
            config += &format!("Host n{number}\n HostName 10.0.0.1{number}\n");
        }
        laptop
            .file("config", &config)
            .as_user("mv config ~/.ssh")
            .ok();
        Self {
            daemons,
            laptop,
            cluster,
        }
    }

    /// Creates a site whose three servers are the managers of a cluster.
    pub(crate) fn with_managers(name: &str) -> Self {
        let site = Self::new(name, 3);
        (1..=3).for_each(|number| _ = site.cluster.on(number).run("engine stop").ok());
        site.cluster.create_with_managers(3, 0);
        site
    }

    /// Gives a user a key for each server. The laptop then reaches them as `git@USER-nNUMBER`.
    pub(crate) fn add_key(&self, user: &str) {
        let create = format!("cd; ssh-keygen -qt ed25519 -N '' -f {user}; cat {user}.pub");
        let key = self.laptop.as_user(&create);
        let mut hosts = String::new();
        for number in 1..=self.daemons.len() {
            let server = self.cluster.on(number);
            let orc = server.file("user.pub", key.ok()).orc_path();
            let install = format!("{orc} access key {user} user.pub >>served/authorized_keys");
            server.shell(&install).ok();
            hosts += &format!(
                "Host {user}-n{number}\n HostName 10.0.0.1{number}\n IdentityFile ~/{user}\n"
            );
        }
        // `ssh` offers its keys in the order of this file.
        let prepend = "cat ~/.ssh/config >>hosts; mv hosts ~/.ssh/config";
        self.laptop.file("hosts", &hosts).as_user(prepend).ok();
    }

    /// Runs `orc` on the laptop, with the key for a host that [`Site::add_key`] has added.
    pub(crate) fn run_at(&self, host: &str, line: &str) -> Outcome {
        self.laptop.run(&format!("-H ssh://git@{host} {line}"))
    }

    /// Turns a server off, which also ends its SSH connections.
    pub(crate) fn power_off(&mut self, number: usize) {
        self.daemons.remove(number - 1);
        self.cluster.power_off(number);
    }

    pub(crate) fn laptop_has_no_engine(&self) {
        assert!(!self.laptop.data().exists());
        eventually("no `ssh` is left", || {
            self.laptop.pids_of("engine connect").is_empty()
        });
    }
}

/// Returns the bytes that a machine has sent.
fn sent(machine: &Machine) -> u64 {
    machine
        .shell("grep eth0: /proc/net/dev")
        .ok()
        .split_whitespace()
        .nth(9)
        .and_then(|bytes| bytes.parse().ok())
        .expect("a number")
}

#[test]
#[ignore = "downloads Debian packages for images and an SSH server"]
fn the_voting_example_is_deployed_also_while_the_first_manager_is_off() {
    let mut site = Site::new("remote-voting", 3);
    site.cluster.serve_images();
    (1..=3).for_each(|number| _ = site.cluster.on(number).run("engine stop").ok());
    site.cluster.create_with_managers(3, 0);
    let laptop = &site.laptop;
    laptop
        .shell(concat!(
            "cp -r ",
            env!("CARGO_MANIFEST_DIR"),
            "/../examples/stacks/voting/. ."
        ))
        .ok();
    laptop.run("context add prod ssh://git@n1,n2,n3").ok();
    // Services with data would wait for the first node.
    laptop
        .run("--context prod node cordon n1")
        .exits(0)
        .says("on prod (git@n1)");
    laptop.run("--context prod up -d --wait --build").ok();
    let shows = |laptop: &Machine, text: &str| {
        eventually(text, || {
            laptop
                .get("10.0.0.13:8081", "/")
                .is_ok_and(|page| page.body.contains(text))
        })
    };
    laptop
        .post("10.0.0.11:8080", "vote=cats&voter=1")
        .expect("it takes votes");
    shows(laptop, "cats: 1");

    site.power_off(1);
    let laptop = &site.laptop;
    eventually("another manager leads", || {
        [2, 3].map(|number| site.cluster.on(number).run("node activate n2").code) == [0, 0]
    });
    laptop.shell("sed -i 's/cats dogs/cats fish/' compose.yaml; for file in $(find . -name '*.py'); do echo '# edited' >>$file; done").ok();
    laptop
        .run("--context prod up -d --wait --build")
        .exits(0)
        .says("on prod (git@n2)");
    laptop
        .post("10.0.0.12:8080", "vote=fish&voter=2")
        .expect("it takes votes");
    shows(laptop, "fish: 1");
    shows(laptop, "cats: 1");
    laptop
        .run("--context prod history")
        .exits(0)
        .says("tester@n4")
        .never_says("on prod");
    site.laptop_has_no_engine();
}

const SHOP: &str = "name: shop
services:
  web:
    build: app
    command: demo sleep
    stop_grace_period: 0s
    env_file: web.env
    secrets: [token]
    volumes: [./conf:/conf:ro, ./conf/a:/single:ro, data:/conf/inner]
    develop: {watch: [{action: sync, path: live, target: /live}]}
volumes: {data: {}}
secrets: {token: {file: token}}
";

fn shop(laptop: &Machine) {
    laptop
        .compose(SHOP)
        .file("web.env", "WORD=laptop")
        .file("token", "s3cret")
        .file("live/first", "")
        .file("conf/a", "first");
    laptop
        .file("app/Dockerfile", "FROM orc/demo\nCOPY . /app\n")
        .file("app/.dockerignore", "ignored")
        .file("app/old/file", "");
    laptop.run("context add prod ssh://git@old").ok();
    let replaced = laptop.run("context add prod ssh://git@n1");
    replaced.exits(0).says("from ssh://git@old to ssh://git@n1");
    // `ORC_DATA_DIR`, which all test machines set, comes before the current context.
    laptop
        .shell("sed -i '2i export ORC_CONTEXT=prod' ~/as-user")
        .ok();
}

#[test]
#[ignore = "downloads an SSH server"]
fn a_single_server_gets_the_files_of_the_laptop_and_only_those_that_changed() {
    let site = Site::new("remote-single", 1);
    let (laptop, server) = (&site.laptop, site.cluster.on(1));
    shop(laptop);
    laptop
        .shell("head -c 4M /dev/urandom | tee app/large >app/ignored")
        .ok();
    let inside = |tool: &str| {
        laptop
            .run(&format!("exec web demo {tool}"))
            .ok()
            .replace('\n', " ")
    };
    let deploy = || {
        let before = sent(laptop);
        laptop.run("up -d --build").ok();
        (sent(laptop) - before) >> 20
    };
    assert_eq!(deploy(), 4);
    assert_eq!(
        [
            "env WORD",
            "cat /run/secrets/token",
            "cat /conf/a",
            "cat /single"
        ]
        .map(inside),
        ["laptop", "s3cret", "first", "first"]
    );
    laptop
        .shell("rm -r app/old; echo x >app/old; printf second >conf/a")
        .ok();
    assert_eq!(deploy(), 0);
    assert_eq!(
        ["cat /app/old", "cat /single", "ls /app"].map(inside),
        ["x", "second", ".dockerignore Dockerfile large old"]
    );

    let running = laptop.container("web")["ID"].clone();
    laptop
        .as_user("cp -r . ../copy; cd ../copy; orc up -d")
        .ok();
    assert_eq!(
        laptop.container("web")["ID"],
        running,
        "the directory of the files does not matter"
    );
    laptop
        .as_user("orc cp token web:/copied; orc cp web:/copied back; cmp token back; orc logs")
        .ok();
    assert_eq!(
        with_input(laptop, &["exec", "-T", "web", "demo", "cat"], b"through").ok(),
        "through"
    );
    laptop
        .as_user("script -qec 'orc exec web demo tty' /dev/null")
        .ok();
    laptop.run("run --rm web demo exit 7").exits(7);
    laptop
        .as_user("tar -C app -c Dockerfile | orc image build -qt piped -")
        .ok();

    let mut watch = laptop
        .orc_command(&["watch"])
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("it starts");
    eventually("a saved file arrives", || {
        laptop
            .file("live/saved", "new")
            .run("exec web demo cat /live/saved")
            .stdout
            == "new"
    });
    // The synced files are outside the build context, so the image stays the same.
    let synced = laptop.container("web")["ID"].clone();
    laptop.run("up -d --build").ok();
    assert_ne!(laptop.container("web")["ID"], synced);
    laptop.run("down -v").ok();
    watch.wait().expect("it ends with the stack");
    site.laptop_has_no_engine();
    server.run("engine stop").ok();
    server.shows_nothing_left();
}

#[test]
#[ignore = "downloads an SSH server"]
fn mistakes_are_found_on_the_right_machine() {
    let site = Site::new("remote-mistakes", 1);
    let (laptop, server) = (&site.laptop, site.cluster.on(1));
    shop(laptop);
    laptop
        .shell("mkdir -p /run/only; mknod /run/only/device c 1 3")
        .ok();
    let _taken = server.listen("0.0.0.0:8080");
    for (attribute, expect) in [
        (
            "volumes: [./data:/data]",
            "writes to `./data`, which is on this machine",
        ),
        ("volumes: ['${PWD}/conf:/data']", "use a named volume"),
        (
            "volumes: [./missing:/data:ro]",
            "does not exist on this machine",
        ),
        (
            "devices: [/run/only/device]",
            "has no device `/run/only/device`",
        ),
        ("ports: ['8080:80']", "port 8080/tcp"),
    ] {
        laptop.compose(&format!(
            "services: {{web: {{image: orc/demo, {attribute}}}}}"
        ));
        laptop.run("up -d").exits(1).says(expect);
    }
    laptop.compose(
        "services: {web: {image: orc/demo, command: demo sleep, ports: ['80:80'], mem_limit: 64m}}",
    );
    laptop
        .run("run --rm -v ./conf:/conf web demo id")
        .exits(1)
        .says("writes to `./conf`");
    laptop.run("up -d").ok();
    let log = laptop.run("engine logs");
    assert!(server.run("engine logs").ok().starts_with(log.ok()) && log.ok().contains("INFO"));
    laptop
        .run("engine stop")
        .exits(1)
        .says("works only on the engine's own host");
    laptop
        .run("-H ssh://git@10.0.0.11:23 ps")
        .exits(1)
        .says("Connection refused");
    laptop
        .run("--context test ps")
        .exits(1)
        .says("there is no context `test`");
    server.shell("mv served/bin/orc served/bin/gone").ok();
    laptop.run("ps").exits(1).says("install orc there");
}

#[test]
#[ignore = "downloads an SSH server"]
fn a_key_can_be_limited_to_reading() {
    let site = Site::new("remote-reader", 1);
    let laptop = &site.laptop;
    shop(laptop);
    laptop.run("up -d").ok();
    let running = laptop.container("web")["ID"].clone();
    laptop
        .as_user("cd; mv reader key; mv reader.pub key.pub")
        .ok();
    for line in [
        "ps",
        "logs",
        "logs --all --grep a",
        "engine record",
        "job ls",
        "backup target ls",
        "why",
        "history",
        "top",
        "stats --no-stream",
        "ls",
        "images",
        "volume ls",
        "git ls",
        "diff",
        "engine status",
    ] {
        laptop.run(line).ok();
    }
    for line in [
        "up -d",
        "down",
        "stop",
        "kill",
        "scale web=2",
        "exec web demo id",
        "cp web:/run/secrets/token -",
        "export web",
        "forward web 8080",
        "engine record on",
        "backup target add vault /srv",
        "build",
        "secret create a token",
        "cluster init",
        "engine logs",
        "image save shop-web",
        "volume export shop_data",
    ] {
        laptop
            .run(line)
            .says("this SSH key is read-only")
            .never_says("s3cret");
    }
    let dashboard = laptop.start("ui");
    let page = laptop.shell(&format!(
        "curl -fsS {}stacks/shop",
        dashboard.says("http://")
    ));
    page.says("web-1")
        .says("read-only")
        .never_says("<button")
        .never_says("Shell");
    assert_eq!(laptop.container("web")["ID"], running);
    let changed = laptop.file("web.env", "WORD=other").run("diff");
    changed.exits(0).says("cannot see are not compared");
    let label = "ps --format {{.Labels}}";
    let hash = |labels: &str| labels.split("config-hash=").nth(1).expect("a hash")[..16].to_owned();
    let real = hash(site.cluster.on(1).run(&format!("-p shop {label}")).ok());
    assert_ne!(hash(laptop.run(label).ok()), real);
}

#[test]
#[ignore = "downloads an SSH server"]
fn the_laptops_login_pushes_and_pulls_and_stays_there() {
    let site = Site::new("remote-login", 1);
    let (laptop, server) = (&site.laptop, site.cluster.on(1));
    let registries = [laptop, server].map(|machine| Uploads::new(machine, "127.0.0.1:5081"));
    shop(laptop);
    laptop
        .file("app/Dockerfile", "FROM scratch\nCOPY . /\n")
        .compose("services: {web: {build: app, image: '127.0.0.1:5081/shop/web:1'}}")
        .run("build")
        .ok();
    laptop.run("push").exits(1).says("access denied");
    with_input(
        laptop,
        &["login", "-u", "user", "--password-stdin", "127.0.0.1:5081"],
        b"pass",
    )
    .ok();
    laptop.run("push").ok();
    assert!(registries[1].count() > 0);
    laptop.run("image rm 127.0.0.1:5081/shop/web:1").ok();
    laptop
        .compose("services: {web: {image: '127.0.0.1:5081/shop/web:1', command: demo sleep}}")
        .run("create")
        .ok();
    laptop.run("create --force-recreate --pull always").ok();
    server
        .run("image pull 127.0.0.1:5081/shop/web:1")
        .exits(1)
        .says("access denied");
}

#[test]
#[ignore = "downloads an SSH server"]
fn a_connection_that_is_cut_during_up_leaves_one_whole_revision() {
    let site = Site::new("remote-cut", 1);
    let (laptop, server) = (&site.laptop, site.cluster.on(1));
    shop(laptop);
    // The connection ends after this many bytes from the laptop.
    let cut = "import os, select, socket, sys
left, server = int(open('limit').read()), socket.create_connection(('10.0.0.11', 22))
while left > 0:
    if 0 in select.select([0, server], [], [])[0]:
        data = os.read(0, left)
        left -= len(data) or left
        server.sendall(data)
    else:
        sys.stdout.buffer.write(server.recv(65536))
        sys.stdout.flush()";
    laptop
        .file("cut.py", cut)
        .as_user("printf 'Host cut\n ProxyCommand python3 cut.py\n' >>~/.ssh/config")
        .ok();
    let (mut outcomes, mut limit) = ([0; 2], 5_000);
    laptop
        .file("app/version", "0")
        .file("conf/a", "0")
        .file("token", "0")
        .run("up -d --build")
        .ok();
    for version in (1..).map(|number: u32| number.to_string()) {
        laptop
            .file("app/version", &version)
            .file("conf/a", &version)
            .file("token", &version)
            .file("limit", &limit.to_string());
        let up = laptop.run("-H ssh://git@cut up -d --build");
        let mut found = Vec::new();
        eventually("the service runs one revision", || {
            let read = server.run("-p shop exec web demo cat /conf/a /run/secrets/token");
            found = read.stdout.into_bytes();
            read.code == 0 && !server.run("-p shop history").stdout.contains("applying")
        });
        assert_eq!(found[..found.len() / 2], found[found.len() / 2..]);
        outcomes[usize::from(found.starts_with(version.as_bytes()))] += 1;
        if up.code == 0 {
            assert_eq!(
                server.run("-p shop exec web demo cat /app/version").ok(),
                version
            );
            break;
        }
        limit += 1_500;
    }
    assert!(outcomes[0] > 3 && outcomes[1] > 0, "{outcomes:?}");
}

#[test]
#[ignore = "downloads an SSH server"]
fn the_commands_for_images_work_over_ssh_and_on_other_nodes() {
    let site = Site::new("image-ssh", 2);
    site.cluster.create_with_managers(1, 1);
    crate::building::images::check_commands(&site.laptop, "-H ssh://git@n1 ");
    site.laptop_has_no_engine();
    let worker = site
        .cluster
        .on(2)
        .file("Dockerfile", "FROM scratch\nENV A=b");
    worker.run("image build -t own:1 .").ok();
    let run = |line: &str| site.cluster.on(1).run(&format!("image {line}"));
    run("inspect own:1").exits(1).says("--node all");
    run("tag --node all own:1 own:2").ok();
    assert_eq!(run("inspect --node all -f {{.Node}} own:2").ok(), "n2");
    run("history --node n2 own:2").says("ENV A=b");
}
