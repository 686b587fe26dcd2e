//! Docker's `docker` and Compose, with orc as their daemon.

use crate::support::{Cluster, Machine, Registry, Uploads, eventually};

#[test]
#[ignore = "downloads Docker"]
fn a_container_goes_through_its_whole_life() {
    let machine = Machine::new("docker-life");
    machine
        .docker("echo in | docker run --rm -i orc/demo demo cat")
        .says("in")
        .ok();
    machine
        .docker("docker run --rm orc/demo demo exit 7")
        .exits(7);
    machine
        .docker("docker run --rm --isolation hyperv orc/demo")
        .exits(125)
        .says("Isolation");
    machine.docker("docker network create back; docker run -d --name web -p 8080:80 -v data:/data orc/demo demo store 80").ok();
    eventually("the store answers", || {
        machine.get("127.0.0.1:8080", "/healthz").is_ok()
    });
    machine.docker("docker exec web demo put http://localhost/kv/key kept; docker exec web demo write /note text").ok();
    machine
        .docker("docker rename web store; docker network connect --alias db back store")
        .ok();
    let read = "docker run --rm --network back orc/demo demo get http://db/kv/key";
    machine.docker(read).says("kept").ok();

    machine.kill_engine();
    machine
        .docker("docker restart store; docker cp store:/note - | tar -xO")
        .says("text")
        .ok();
    eventually("the store answers again", || machine.docker(read).code == 0);
    machine.docker("docker rm store").exits(1).says("running");
    machine
        .docker("docker volume rm data")
        .exits(1)
        .says("in use");
    machine
        .docker("docker commit store snapshot; docker run --rm snapshot demo cat /note")
        .says("text")
        .ok();
    let events = machine.docker("docker rm -f store >/dev/null; docker events --since 1 --until $(date +%s.%N) -f container=store --format {{.Action}}");
    assert!(
        events.ok().ends_with("destroy") && events.stdout.contains("die"),
        "{events}"
    );
    assert_eq!(
        machine.docker("docker ps -aq; docker volume ls -q").ok(),
        "data"
    );
    machine
        .docker("docker volume rm data; docker network rm back; orc engine stop")
        .ok();
    machine.shows_nothing_left();
}

#[test]
#[ignore = "downloads Docker"]
fn copies_respect_directories_owners_and_the_end_of_their_upload() {
    let machine = Machine::new("docker-cp");
    machine.file("kept", "file");
    machine.docker("docker run -d --name box -u 7:8 -v $PWD/out:/out orc/demo demo sleep; mkdir out/kept; touch out/kept/row").ok();
    machine
        .docker("docker cp kept box:/out")
        .exits(1)
        .says("cannot overwrite a directory");
    let copied = machine
        .docker("test -e out/kept/row; docker cp -a kept box:/out/own; stat -c %u:%g out/own");
    assert_eq!(copied.ok(), "7:8");
    let broken = r#"tar -c kept | python3 -c '
import os, socket, sys
api = socket.socket(socket.AF_UNIX)
api.connect(os.environ["DOCKER_HOST"][7:])
api.sendall(b"PUT /containers/box/archive?path=/ HTTP/1.1\r\nHost: d\r\nTransfer-Encoding: chunked\r\n\r\n400\r\n"
    + sys.stdin.buffer.read()[:1024] + b"\r\nbroken\r\n")
print(api.recv(100))'"#;
    machine.docker(broken).says("400 Bad Request");
    machine.docker("docker rm -f box").ok();
}

#[test]
#[ignore = "downloads Docker"]
fn images_are_pulled_and_pushed_with_the_login_of_the_client() {
    let machine = Machine::new("docker-registry");
    let (source, target) = (
        Registry::new(&machine, "127.0.0.1:5080"),
        Uploads::new(&machine, "127.0.0.1:5081"),
    );
    let image = &source.image;
    machine
        .docker(&format!(
            "docker pull {image}; docker tag {image} 127.0.0.1:5081/shop/web:1"
        ))
        .ok();
    machine
        .docker("docker pull 127.0.0.1:5080/hello:missing")
        .exits(1);
    let pull = "curl -si --unix-socket ${DOCKER_HOST#unix://} -X POST";
    let repository = image.rsplit_once(':').expect("a tag").0;
    machine
        .docker(&format!(
            "{pull} 'http://d/images/create?fromImage={repository}&tag=missing'"
        ))
        .says("404 Not Found");
    let push = "docker push 127.0.0.1:5081/shop/web:1";
    machine.docker(push).exits(1).says("denied");
    let login = |password| {
        machine.docker(&format!(
            "echo {password} | docker login -u user --password-stdin 127.0.0.1:5081"
        ))
    };
    login("wrong").exits(1);
    assert_eq!(target.count(), 0);
    login("pass").says("Login Succeeded");
    machine.docker(push).says("digest: sha256:").ok();
    assert!(target.count() > 0);
}

#[test]
#[ignore = "downloads Docker"]
fn pruning_never_takes_what_belongs_to_a_stack() {
    let machine = Machine::new("docker-prune");
    machine.compose("{name: s, services: {job: {image: orc/demo, command: [demo, write, /data/file, kept], volumes: ['data:/data']}}, volumes: {data: {}}}");
    machine.docker("docker volume create s_data").ok();
    machine.run("up").ok();
    let prune = "docker system prune -f --volumes; docker volume prune -f --filter all=1";
    machine.docker(prune).ok();
    assert_eq!(machine.ps().len(), 1);
    machine.run("down").ok();
    machine.docker(prune).ok();
    machine
        .run("run --rm job demo cat /data/file")
        .says("kept")
        .ok();
    machine.run("down").ok();
    machine.docker("docker volume rm s_data").ok();
    machine.leaves_nothing();
}

#[test]
#[ignore = "downloads Docker"]
fn compose_builds_and_runs_a_project_on_orc() {
    let machine = Machine::new("docker-compose");
    machine.file("Dockerfile", "FROM orc/demo\nENV STORE=http://store\n").compose(
        "
services:
  store: {image: orc/demo, command: [demo, store], volumes: ['data:/data'], healthcheck: {test: [CMD, demo, get, 'http://localhost/healthz'], interval: 200ms}}
  web: {image: web, command: [demo, serve], ports: ['8080:80'], depends_on: {store: {condition: service_healthy}}}
volumes: {data: {}}
",
    );
    machine.docker("docker build -t web .; docker-compose up -d --wait; docker-compose exec -T web demo put http://store/kv/key value").ok();
    assert_eq!(
        machine
            .get("127.0.0.1:8080", "/kv/key")
            .expect("it answers")
            .body
            .trim_end(),
        "value"
    );
    machine
        .docker("docker-compose down -v; orc engine stop")
        .ok();
    machine.shows_nothing_left();
}

#[test]
#[ignore = "downloads Docker"]
fn containers_keep_their_files_through_a_reboot_and_in_a_new_cluster() {
    let mut cluster = Cluster::machines("docker-reboot", 2);
    let start = "docker run -d --name store --restart always -v /data orc/demo demo store; docker run -d --name once orc/demo demo sleep";
    cluster.on(1).docker(start).ok();
    cluster
        .on(1)
        .docker(
            "docker exec store demo write /data/file kept; docker exec store demo write /layer too",
        )
        .ok();
    cluster.power_off(1);
    cluster.plug_in(1);
    let machine = cluster.on(1);
    let read = || {
        machine
            .docker("docker exec store demo cat /data/file /layer")
            .stdout
            == "kepttoo"
    };
    eventually("the store is back", read);
    cluster.create(&[]);
    cluster.join(2, &[]).ok();
    eventually("the store is still there", read);
    assert_eq!(
        machine.docker("docker ps --format {{.Names}}").ok(),
        "store"
    );
    machine
        .docker("docker run --rm orc/demo demo echo new")
        .says("new")
        .ok();
    cluster
        .on(2)
        .docker("docker run orc/demo")
        .exits(125)
        .says("this node is a worker");
    machine.docker("docker rm -fv store once").ok();
    cluster.dissolves();
}

#[test]
#[ignore = "downloads Docker"]
fn a_client_that_does_not_read_holds_up_no_other() {
    let machine = Machine::new("docker-slow");
    // Each run writes far more than the buffers on the way can hold.
    machine.file("big", &"a line of the log\n".repeat(300_000));
    machine.docker("docker create --name loud -v $PWD/big:/big orc/demo demo cat /big; docker start -a loud >/dev/null").ok();
    let stuck = machine
        .docker("(docker logs -f loud | { head -1; touch reading; sleep 600; }) >/dev/null 2>&1 &");
    eventually("the reader has stopped", || {
        stuck.code == 0 && machine.work().join("reading").exists()
    });
    assert_eq!(
        machine.docker("docker start -a loud | wc -l").ok(),
        "300000"
    );
    assert_eq!(
        machine
            .docker("docker rm loud >/dev/null; docker ps -aq")
            .ok(),
        ""
    );
}
