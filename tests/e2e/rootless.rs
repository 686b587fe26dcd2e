//! The differences for an ordinary user. Most other scenarios run as such a user, too; see `support/user.rs`.

use std::io::{Read, Write};
use std::net::{TcpStream, UdpSocket};
use std::time::Duration;

use crate::support::{Machine, eventually, tools};

const HELLO: &str = include_str!("../../examples/stacks/hello/compose.yaml");
const DATABASE: &str = "
  db:
    image: postgres:17
    environment: {POSTGRES_PASSWORD: secret}
    volumes: ['./pg:/var/lib/postgresql/data']
    healthcheck: {test: pg_isready -h localhost, interval: 1s, retries: 60}";

fn with_images(name: &str) -> Machine {
    let machine = Machine::for_user(name);
    machine.serve_images();
    machine
}

#[test]
#[ignore = "slow"]
fn the_first_stack_runs_without_any_set_up_and_is_found_from_any_login() {
    let machine = Machine::for_user("user-hello");
    machine
        .compose(HELLO)
        .shell(": >/etc/subuid; install -d -o 1000 -m 700 /run/user")
        .ok();
    let login = |variables: &str, script: &str| {
        machine.as_user(&format!("unset ORC_DATA_DIR; {variables}\n{script}"))
    };
    login(
        "export XDG_RUNTIME_DIR=/run/user",
        "orc up -d --wait; test -S /run/user/orc/engine.sock -a -d ~/.local/share/orc/volumes",
    )
    .never_says("warning")
    .ok();
    assert_eq!(
        machine
            .get("127.0.0.1:8080", "/kv/greeting")
            .unwrap()
            .body
            .trim_end(),
        "good to see you"
    );
    let pids = machine.pids_of("demo serve");
    login(
        "",
        "orc engine stop; orc up -d; orc top web; orc exec web demo get http://store/kv/colour",
    )
    .says("demo serve")
    .says("green");
    assert_eq!(machine.pids_of("demo serve"), pids);
    login("", "orc down -v -t 1; orc engine stop").ok();
    machine.shows_nothing_left();
}

#[test]
#[ignore = "downloads Debian packages for images"]
fn containers_see_their_clients_and_reach_other_hosts_but_not_the_loopback_address() {
    let machine = with_images("user-network");
    let outside = machine.outside();
    machine.compose(
        "services:
  web: {image: 'nginx:1', ports: ['8080:80']}
  echo: {image: orc/demo, command: demo udp-echo 7, ports: ['7007:7/udp'], extra_hosts: ['host:host-gateway']}
  inside: {image: orc/demo, command: demo sleep, networks: [closed]}
networks: {closed: {internal: true}}",
    );
    machine.run("up -d").ok();
    machine.answers("127.0.0.1:8080");
    assert_eq!(outside.get("198.51.100.1:8080", "/").unwrap().status, 200);
    eventually("nginx has logged the client", || {
        machine.run("logs web").stdout.contains("198.51.100.2 - -")
    });
    machine.in_network(|| {
        // The answer must come from this address, although the host would choose another.
        let client = UdpSocket::bind("127.0.0.1:0").unwrap();
        client.connect("127.0.0.7:7007").unwrap();
        client
            .set_read_timeout(Some(Duration::from_millis(200)))
            .unwrap();
        eventually("UDP is answered", || {
            client.send(b"ping").is_ok() && client.recv(&mut [0; 99]).is_ok()
        });
    });

    machine
        .run("exec echo demo get http://198.51.100.2/")
        .exits(1)
        .says("cannot connect to 198.51.100.2: Connection refused");
    outside.serve("198.51.100.2:80");
    machine
        .run("exec inside demo get http://198.51.100.2/")
        .exits(1);
    machine
        .run("exec echo demo get http://198.51.100.2/")
        .says("from outside");
    machine.run("exec echo demo get http://host:8080/").ok();
    let private = machine.listen("127.0.0.1:9000");
    private.set_nonblocking(true).unwrap();
    machine.run("exec echo demo get http://host:9000/").exits(1);
    assert!(private.accept().is_err());
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn ports_outlive_the_engine_and_come_back_after_the_relay_is_killed() {
    let machine = Machine::for_user("user-relay");
    machine.compose("services: {web: {image: orc/demo, command: demo serve, ports: ['8080:80'], restart: always}, echo: {image: orc/demo, command: demo tcp-echo 7, ports: ['7007:7']}}");
    machine.run("up -d").ok();
    machine.answers("127.0.0.1:8080");
    let mut open = machine
        .in_network(|| TcpStream::connect("127.0.0.1:7007"))
        .unwrap();
    assert!(open.read(&mut [0; 99]).unwrap() > 0);
    let (pids, kill_relay) = (machine.pids_of("demo serve"), || {
        let relay = machine.pids_of("orc relay")[0];
        machine.kill(relay, "KILL");
        eventually("the relay is gone", || {
            !machine.pids_of("orc relay").contains(&relay)
        });
    });
    machine.kill_engine();
    assert_eq!(machine.get("127.0.0.1:8080", "/").unwrap().status, 200);
    machine.run("up -d").ok();
    open.write_all(b"still there\n").unwrap();
    assert!(open.read(&mut [0; 99]).unwrap() > 0);

    kill_relay();
    machine.answers("127.0.0.1:8080");
    assert_eq!(machine.pids_of("demo serve"), pids);

    machine.kill_engine();
    kill_relay();
    machine.run("ps").ok();
    machine.answers("127.0.0.1:8080");
    assert_eq!(machine.pids_of("demo serve").len(), 1);
    machine.kill_engine();
    machine.kill(machine.pids_of("demo serve")[0], "KILL");
    eventually("the relay exits with the last container", || {
        machine.pids_of("orc relay").is_empty()
    });
    machine.run("stop -t 1").ok();
    machine.run("engine stop").ok();
    machine.run("start").ok();
    machine.answers("127.0.0.1:8080");
    machine.leaves_nothing();
}

#[test]
#[ignore = "downloads Debian packages for images"]
fn files_in_a_mounted_project_belong_to_the_user() {
    let machine = with_images("user-files");
    machine.file(
        "Dockerfile",
        "FROM postgres:17\nRUN install -d -o 1000 -m 700 /home/app\nUSER 1000:1000\nRUN --mount=target=/context,source=. touch /home/app/built\n",
    );
    machine.compose(&format!(
        "services:{DATABASE}
  root: {{image: orc/demo, command: demo write /project/by-root x, volumes: ['.:/project']}}
  own: {{build: ., entrypoint: [sh, -c, 'id -u >/project/by-own && touch /home/app/x && exec sleep 999'], init: true, volumes: ['.:/project']}}"
    ));
    machine.run("up -d --wait db own").ok();
    machine.run("run --rm root").ok();
    machine.run("exec own touch /project/by-exec").ok();
    assert_eq!(
        machine.run("exec -u 0 own stat -c %u /home/app/built").ok(),
        "1000"
    );
    machine
        .run("exec -u 0 own touch /project/by-exec-root")
        .ok();
    assert_eq!(
        machine
            .shell("cat by-own; stat -c %u:%g by-* | sort -u")
            .ok(),
        "1000\n1000:1000"
    );
    machine
        .orc(&[
            "exec",
            "own",
            "sh",
            "-c",
            "cd /home/app; mkdir d; touch d/f; chmod 555 d",
        ])
        .ok();
    machine.run("cp own:/home/app/d closed").ok();
    assert_eq!(
        machine
            .shell("stat -c %a closed; ls closed; chmod u+w closed")
            .ok(),
        "555\nf"
    );
    machine.run("cp -a own:/etc/passwd kept").ok();
    assert_eq!(machine.shell("stat -c %u:%g kept").ok(), "1000:1000");
    machine.as_user("cat pg/PG_VERSION").exits(1);
    assert_eq!(machine.run("unshare cat pg/PG_VERSION").ok(), "15");
    machine.leaves_nothing();
}

#[test]
#[ignore = "downloads Debian packages for images"]
fn a_database_works_once_the_user_has_followed_the_advice() {
    let machine = with_images("user-ids");
    machine
        .compose(&format!("services:{DATABASE}"))
        .shell(": >/etc/subuid")
        .ok();
    machine
        .run("up -d --wait")
        .exits(1)
        .says("no subordinate IDs")
        .says("usermod --add-subuids");
    machine
        .run("run --rm -u postgres db true")
        .says("containers have only id 0")
        .says("orc engine shutdown");
    machine.file(
        "Dockerfile",
        "FROM scratch\nCOPY --chown=5:6 Dockerfile /\n",
    );
    let layers = "orc image build -qt own . >&2; orc image save own | tar -x; for blob in blobs/*/*; do tar -tvf $blob || true; done";
    machine.as_user(layers).says(" 5/6 ");
    machine.give_subordinate_ids();
    machine.run("engine shutdown").ok();
    machine.run("up -d --wait").never_says("warning").ok();
    assert_eq!(
        machine
            .run("run --rm --entrypoint stat db -c %U /var/lib/postgresql")
            .ok(),
        "postgres"
    );
    machine.leaves_nothing();
}

#[test]
fn the_ids_of_a_directory_service_come_before_the_files() {
    let machine = Machine::for_user("user-id-service");
    // Without the plug-in, `newuidmap` checks the files, so this range is a part of theirs.
    let script = "#!/bin/sh\necho 0: tester $(head -1 /etc/subuid | cut -d: -f2) 777\n";
    machine.file("getsubids", script).shell("chmod 755 getsubids; echo subid: sss >nsswitch; chmod 644 nsswitch; mount --bind nsswitch /etc/nsswitch.conf").ok();
    machine
        .as_user("PATH=$PWD:$PATH orc unshare cat /proc/self/uid_map")
        .says(" 777")
        .ok();
}

#[test]
#[ignore = "slow"]
fn the_fix_for_a_low_port_is_stored_and_is_repeated_if_it_gets_lost() {
    let machine = Machine::for_user("user-low-port");
    machine.compose("services: {web: {image: orc/demo, command: demo serve, ports: ['80:80']}}");
    let setting = "net.ipv4.ip_unprivileged_port_start";
    let fix = format!("sh -c 'sysctl {setting}=80 >>/etc/sysctl.d/90-orc.conf'");
    machine.run("up -d").exits(1).says("/etc/sysctl.d/");
    machine
        .shell(&format!("mount -t tmpfs none /etc/sysctl.d && {fix}"))
        .ok();
    machine.run("up -d --wait").ok();
    machine.run("stop").ok();

    machine.shell(&format!("sysctl {setting}=1024")).ok();
    machine.run("start");
    eventually("the status names the fix", || {
        machine.run("status").stdout.contains("/etc/sysctl.d/")
    });
    machine.shell("sysctl -p /etc/sysctl.d/90-orc.conf").ok();
    machine.answers("127.0.0.1:80");
}

#[test]
#[ignore = "slow"]
fn root_is_not_told_to_stop_the_relay_of_a_user() {
    let machine = Machine::for_user("user-and-sudo");
    machine.compose("services: {web: {image: orc/demo, command: demo serve, ports: ['8080:80']}}");
    machine.run("up -d --wait").ok();
    let program = crate::support::program();
    let as_root = |line: &str| machine.shell(&format!("ORC_DATA_DIR=/run/root {program} {line}"));
    as_root("up -d")
        .exits(1)
        .says("without `sudo`")
        .never_says("stop that process");
    as_root("engine shutdown").ok();
}

#[test]
fn what_needs_root_is_refused_before_anything_starts() {
    let machine = Machine::for_user("user-refusals");
    for (attribute, remedy) in [
        ("ports: ['80:80']", "net.ipv4.ip_unprivileged_port_start=80"),
        ("mem_limit: 64m", "cgroup controller `memory`"),
        ("user: '200000'", "--add-subuids"),
    ] {
        machine.compose(&format!(
            "services:\n  web:\n    image: orc/demo\n    {attribute}"
        ));
        machine
            .run("up -d")
            .exits(1)
            .says("compose.yaml:4:")
            .says(remedy);
        assert_eq!(machine.engine(), None);
    }
    machine.compose("services: {web: {image: orc/demo, command: demo serve, ports: ['80:80']}}");
    machine
        .shell("echo 80 >/proc/sys/net/ipv4/ip_unprivileged_port_start")
        .ok();
    let taken = machine.listen("0.0.0.0:80");
    machine
        .run("up -d")
        .exits(1)
        .says("port 80/tcp is already used");
    drop(taken);
    machine.run("up -d").ok();
    machine.answers("127.0.0.1:80");
    machine.run("pause").exits(1).says("pausing needs a cgroup");
    machine.run("cluster init").exits(1).says("needs root");
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn the_namespaces_and_devices_of_the_host_can_be_used() {
    let machine = Machine::for_user("user-host");
    machine.compose(
        "services:
  web: {image: orc/demo, command: demo serve 8080, network_mode: host, pid: host, ipc: host, devices: ['/dev/zero:/dev/other']}
  probed: {image: orc/demo, command: demo serve, privileged: true, x-probe: {http: 80/healthz}}",
    );
    machine.run("up -d --wait").ok();
    machine.answers("127.0.0.1:8080");
    machine.run("exec web demo write /dev/other x").ok();
    machine
        .run("exec web demo cat /proc/1/cmdline")
        .says("cat; exit 0");
    machine.leaves_nothing();
}

#[test]
#[ignore = "downloads Docker"]
fn the_clients_of_docker_work_for_the_user() {
    let machine = Machine::for_user("user-docker");
    machine
        .shell(&format!("cp '{}/docker' .", tools().display()))
        .ok();
    let script = "eval \"$(orc docker env)\"; echo in | ./docker run --rm -i orc/demo demo cat; ./docker run -m 64m orc/demo";
    machine
        .as_user(script)
        .exits(125)
        .says("in")
        .says("cgroup controller `memory`");
    machine.run("engine stop").ok();
    machine.shows_nothing_left();
}
