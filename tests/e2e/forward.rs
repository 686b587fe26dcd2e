//! `orc forward`.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use crate::remote::Site;
use crate::support::{Machine, eventually};

fn connect(machine: &Machine, port: u16) -> io::Result<TcpStream> {
    let stream = machine.in_network(|| TcpStream::connect(("127.0.0.1", port)))?;
    stream.set_read_timeout(Some(Duration::from_secs(40)))?;
    Ok(stream)
}

/// Sends bytes, ends that direction, and returns the whole answer.
fn ask(machine: &Machine, port: u16, bytes: &[u8]) -> io::Result<String> {
    let mut stream = connect(machine, port)?;
    stream.write_all(bytes)?;
    stream.shutdown(Shutdown::Write)?;
    io::read_to_string(stream)
}

#[test]
fn any_port_is_reached_and_new_connections_follow_a_new_container() {
    let machine = Machine::new("forward");
    let file = "services:
  host: {image: orc/demo, command: demo serve 9100, network_mode: host, x-probe: {tcp: 9100}}
  box:
    build: box
    network_mode: none
    stop_signal: SIGKILL
    command: sh -c 'nc -ll -p 7001 -e wc -c & nc -ll -p 7002 -e echo first & nc -ll -p 7003 -e sleep 1000'
    healthcheck: {test: 'test $$(netstat -ltn | grep -c :700) = 3', start_period: 1m, start_interval: 100ms}";
    machine.with_box().compose(file).run("up -d --wait").ok();
    let forward = machine.start("forward box 7001 8002:7002 7003 7004");
    forward.says("127.0.0.1:8002 -> box:7002");
    assert_eq!(
        ask(&machine, 7001, &vec![0; 5_000_000]).unwrap(),
        "5000000\n"
    );
    assert_eq!(ask(&machine, 8002, b"").unwrap(), "first\n");
    assert!(ask(&machine, 7004, b"").is_err());
    forward.says("nothing listens on its port 7004");
    assert!(
        machine
            .in_network(|| TcpStream::connect("127.0.0.2:7001"))
            .is_err()
    );
    machine
        .run("forward box 7001")
        .exits(1)
        .says("`orc forward box 0:7001`");
    machine
        .run("forward bx 7001")
        .exits(1)
        .says("did you mean `box`");

    // A lost connection must not look like a complete answer.
    let mut open = connect(&machine, 7003).unwrap();
    eventually("the server has the connection", || {
        machine.run("exec box pidof sleep").code == 0
    });
    machine.kill_engine();
    assert_eq!(
        open.read(&mut [0]).unwrap_err().kind(),
        io::ErrorKind::ConnectionReset
    );
    machine
        .compose(&file.replace("first", "second"))
        .run("up -d")
        .ok();
    assert_eq!(ask(&machine, 8002, b"").unwrap(), "second\n");
    machine.run("stop box").ok();
    assert!(ask(&machine, 8002, b"").is_err());
    forward.says("it is not running");

    let other = machine.start("forward host-1 0:9100");
    machine.answers(other.says(" -> ").split(' ').next().unwrap());
    drop((forward, other));
    machine.leaves_nothing();
}

#[test]
#[ignore = "downloads Debian packages for images and an SSH server"]
fn over_ssh_psql_and_pg_dump_reach_a_database_on_any_node() {
    let site = Site::new("forward-ssh", 2);
    let (laptop, cluster) = (&site.laptop, &site.cluster);
    cluster.serve_images();
    (1..=2).for_each(|number| _ = cluster.on(number).run("engine stop").ok());
    cluster.create_with_managers(1, 1);
    let file = "name: shop
volumes: {data: }
services:
  db:
    image: postgres:17
    environment: [POSTGRES_PASSWORD=x]
    volumes: ['data:/var/lib/postgresql/data']
    healthcheck: {test: pg_isready -h 127.0.0.1, start_period: 1m, start_interval: 200ms}";
    laptop
        .compose(file)
        .run("context add prod ssh://git@n1")
        .ok();
    laptop.run("--context prod up -d --wait").ok();
    let forward = laptop.start("--context prod forward db 5432");
    forward.says("-> db:5432");
    let url = "postgresql://postgres:x@127.0.0.1";
    let sql = |text: &str| laptop.shell(&format!("psql {url} -tAc '{text}'"));
    sql("create table rows as select n, md5(n::text) from generate_series(1, 50000) n").ok();
    let home = cluster.on(1).run("volume ls --format {{.Node}}");
    let other = if home.ok() == "n1" { "n2" } else { "n1" };
    laptop
        .run(&format!("--context prod volume move shop_data {other}"))
        .ok();
    assert_eq!(
        laptop
            .shell(&format!("pg_dump {url} | grep -c '^[0-9]'"))
            .ok(),
        "50000"
    );

    let logs = laptop.start("--context prod logs -f --grep ERROR");
    sql("select before_restart").exits(1);
    logs.says("before_restart");
    cluster.on(1).run("engine restart").ok();
    eventually("a new connection works", || sql("select 1").code == 0);
    sql("select after_restart").exits(1);
    logs.says("after_restart");
    drop((forward, logs));
    site.laptop_has_no_engine();
}
