//! `orc image outdated`, `--pull` and `x-update`.

use crate::support::{Cluster, GitServer, Load, Machine, Receiver, Registry, eventually};

const REGISTRY: &str = "127.0.0.1:5000";
/// This is due only on February 29, so the tests start each run.
const RARELY: &str = "schedule: '0 0 29 2 *'";
/// Ends the watch of a release at once.
const BRIEFLY: &str = "deploy: {update_config: {monitor: 1ms}}";
/// The user `user` with the password `pass`.
const ACCOUNT: &str = "user:$2b$04$ZhxRpYhLe4PXPqdW4T1FjeOH0zWlpLefhONatX.Hs7BIQX.3.w2Tq\n";

fn hello(machine: &Machine, service: &str) -> String {
    let line = format!("-p shop exec -T {service} /bin/demo cat /etc/hello");
    machine.run(&line).ok().trim_end().to_owned()
}

fn receiver(machine: &Machine, address: &str) -> Receiver {
    let receiver = Receiver::new(machine.listen(address), 0);
    machine.run(&format!("notify add http://{address}/")).ok();
    receiver
}

/// Returns the attributes of a service that is healthy only with an image that has `/etc/hello`.
fn checked(registry: &Registry) -> String {
    let check = "test: [CMD, /bin/demo, cat, /etc/hello], interval: 100ms, retries: 1";
    format!(
        "{}, healthcheck: {{{check}}}, {BRIEFLY}",
        registry.service()
    )
}

#[test]
fn a_moved_tag_is_reported_once_and_deployed_only_on_request() {
    let machine = Machine::new("update-notify");
    let registry = Registry::new(&machine, REGISTRY);
    let messages = receiver(&machine, "127.0.0.1:9001");
    let service = checked(&registry);
    let services =
        format!("name: shop\nservices:\n  web: {{{service}}}\n  worker: {{{service}}}\n");
    machine.compose(&services).run("up -d --wait").ok();
    let containers = machine.run("ps -q").ok().to_owned();
    machine.run("job ls").never_says("update");
    machine.compose(&format!("{services}x-update: {{{RARELY}}}\n"));
    machine.run("up -d --wait").ok();
    machine.run("image outdated").says("no tag has moved");
    machine.run("job run web/update").says("up to date");

    registry.push(&machine, "patched");
    let images = machine.run("image ls -q").ok().to_owned();
    let listed = machine.run("image outdated --format json").json();
    assert_eq!(
        Vec::from_iter(listed.iter().map(|row| &row["Service"])),
        ["web", "worker"]
    );
    for job in ["web", "worker", "web"] {
        machine
            .run(&format!("job run {job}/update"))
            .says("orc up --wait --rollback --pull always web worker");
    }
    messages.gets(&["update_available shop/web"]);
    machine.run("why").says("there is a newer image");
    machine.run("status --format json").says("update_available");
    assert_eq!(machine.run("image ls -q").ok(), images);
    assert_eq!(machine.run("ps -q").ok(), containers);

    machine
        .run("up --wait --rollback --pull always web worker")
        .ok();
    assert_eq!(hello(&machine, "worker"), "patched");
    machine.run("status").never_says("newer");
    machine.leaves_nothing();
}

#[test]
fn a_broken_image_is_rolled_back_once_and_the_next_good_one_stays() {
    let machine = Machine::new("update-apply");
    let registry = Registry::new(&machine, REGISTRY);
    let messages = receiver(&machine, "127.0.0.1:9001");
    let (service, rule) = (checked(&registry), format!("{RARELY}, action: apply"));
    let web = format!("{service}, x-update: {{{rule}, timeout: 10s}}");
    machine.compose(&format!("name: shop\nservices:\n  web: {{{web}}}\n"));
    machine.run("up -d --wait").ok();
    // The audit log begins with the first user.
    machine.run("access grant ci read shop").ok();

    registry.push_without_file(&machine);
    machine
        .run("job run web/update")
        .exits(1)
        .says("was rolled back");
    messages.gets(&["update_rolled_back shop/web"]);
    machine.run("job run web/update").says("is not tried again");
    machine.run("up -d --wait").ok();
    assert_eq!(hello(&machine, "web"), "hello");

    registry.push(&machine, "patched");
    machine.run("job run web/update").ok();
    messages.gets(&["update_applied shop/web"]);
    machine.run("up -d --wait").ok();
    assert_eq!(hello(&machine, "web"), "patched");
    machine
        .run("image outdated")
        .says("no tag has moved")
        .never_says("no registry");
    machine.run("access log").says("image update");

    machine.run("rollback").ok();
    machine.run("up -d --wait").says("keeps its image");
    machine.run("job run web/update").says("is not tried again");
    machine.run("down").ok();
    machine.run("up -d --wait").says("keeps its image");
    assert_eq!(hello(&machine, "web"), "hello");
    machine
        .run("up -d --pull always")
        .says("was rolled back before");
    machine.leaves_nothing();
}

#[test]
fn up_and_run_keep_an_update_that_has_no_verdict_yet() {
    let machine = Machine::new("update-undecided");
    let registry = Registry::new(&machine, REGISTRY);
    let web = format!(
        "{}, x-update: {{{RARELY}, action: apply}}",
        checked(&registry)
    );
    machine.compose(&format!("name: shop\nservices:\n  web: {{{web}}}\n"));
    machine.run("up -d --wait").ok();
    registry.push_without_file(&machine);
    machine.run("job run -d web/update").ok();
    eventually("the update runs", || {
        machine.run("ps").stdout.contains("unhealthy")
    });
    let container = machine.run("ps -q").ok().to_owned();
    machine.run("up -d").ok();
    assert_eq!(machine.run("ps -q").ok(), container);
    let read_file = "run --rm -T --entrypoint /bin/demo web cat /etc/hello";
    machine.run(read_file).exits(1).says("No such file");
    machine.run("job stop web/update").ok();
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn a_service_with_data_is_updated_only_after_its_backup() {
    let machine = Machine::new("update-backup");
    let registry = Registry::new(&machine, REGISTRY);
    super::add_directory(&machine, "vault");
    let service = checked(&registry).replace("volumes: [", "volumes: ['data:/data', ");
    let up = |before_update: bool| {
        let backup = format!("x-backup: {{to: vault, {RARELY}, before_update: {before_update}}}");
        let web = format!("{service}, {backup}, x-update: {{{RARELY}, action: apply}}");
        machine.compose(&format!(
            "name: shop\nvolumes: {{data: }}\nservices:\n  web: {{{web}}}\n"
        ));
        machine.run("up -d --wait").ok();
    };
    up(false);
    machine
        .run("exec -T web /bin/demo write /data/rows before")
        .ok();
    registry.push(&machine, "patched");
    machine.run("job run web/update").says("has data");
    assert_eq!(hello(&machine, "web"), "hello");

    up(true);
    machine.run("job run web/update").ok();
    assert_eq!(hello(&machine, "web"), "patched");
    machine
        .run("exec -T web /bin/demo write /data/rows after")
        .ok();
    machine.run("rollback --with-data -y").ok();
    machine
        .run("exec -T web /bin/demo cat /data/rows")
        .says("before");
}

#[test]
fn a_check_needs_no_finished_release() {
    let machine = Machine::new("update-unfinished");
    let registry = Registry::new(&machine, REGISTRY);
    let (service, check) = (
        registry.service(),
        "healthcheck: {test: [CMD, /missing], start_period: 1h}",
    );
    machine.compose(&format!(
        "name: shop\nservices:\n  web: {{{service}, {check}, x-update: {{{RARELY}}}}}\n"
    ));
    machine.run("up -d").ok();
    registry.push(&machine, "patched");
    machine
        .run("job run web/update")
        .says("there is a newer image");
    machine.leaves_nothing();
}

#[test]
fn a_commit_keeps_its_base_image_until_a_sync_pulls() {
    let machine = Machine::new("update-bases");
    let registry = Registry::new(&machine, REGISTRY);
    let server = GitServer::local(&machine);
    let service = registry
        .service()
        .replace(&format!("image: '{}'", registry.image), "build: .");
    let commit = |release: &str| {
        let lines = format!("FROM {}\nENV RELEASE={release}\n", registry.image);
        machine.file("source/Dockerfile", &lines);
        server.push(
            &format!("services:\n  web: {{{service}, {BRIEFLY}}}\n"),
            release,
        );
    };
    commit("1");
    machine
        .run(&format!("git add --insecure {} --name shop", server.url))
        .ok();
    let container = || machine.run("-p shop ps -q").ok().to_owned();
    let first = container();
    machine.run("git sync --pull").ok();
    assert_eq!(container(), first);

    registry.push(&machine, "patched");
    machine
        .run("-p shop image outdated")
        .says("base")
        .says("orc git sync --pull shop");
    machine.run(&format!("image pull {}", registry.image)).ok();
    commit("2");
    machine.run("git sync").ok();
    assert_eq!(hello(&machine, "web"), "hello");
    machine.run("git sync --pull").ok();
    assert_eq!(hello(&machine, "web"), "patched");
    // The node still has the first image of this commit.
    commit("1");
    machine.run("git sync").ok();
    assert_eq!(hello(&machine, "web"), "patched");
    machine
        .run("-p shop image outdated")
        .says("no tag has moved");
    machine.run("git rm shop --down").ok();
}

#[test]
fn a_sync_without_the_cache_runs_each_step_again() {
    let machine = Machine::new("update-no-cache");
    let server = GitServer::local(&machine);
    machine.file(
        "source/Dockerfile",
        "FROM orc/demo\nRUN [\"demo\", \"write\", \"/built\", \"x\"]\n",
    );
    let push = |value: u8| {
        let web = format!("build: ., command: demo sleep, environment: [A={value}], {BRIEFLY}");
        server.push(&format!("services:\n  web: {{{web}}}\n"), "Configure");
    };
    push(0);
    machine
        .run(&format!("git add --insecure {} --name shop", server.url))
        .ok();
    let image = || {
        machine
            .run("-p shop ps --format {{.Image}}")
            .ok()
            .to_owned()
    };
    let first = image();
    machine.run("git sync --no-cache").ok();
    let second = image();
    assert_ne!(second, first);
    push(1);
    machine.run("git sync").ok();
    machine.run("-p shop history").says("r3");
    machine.run("git rm shop --down").ok();
}

/// Starts Debian's registry on the first node, and gives each node a way to it.
fn start_registry(cluster: &Cluster) {
    let n1 = cluster.on(1);
    let work = n1.work().display().to_string();
    let settings = format!(
        "version: 0.1\nstorage: {{filesystem: {{rootdirectory: {work}/blobs}}}}\nhttp: {{addr: '{REGISTRY}'}}\nauth: {{htpasswd: {{realm: test, path: {work}/accounts}}}}\n"
    );
    n1.file("registry.yaml", &settings)
        .file("accounts", ACCOUNT);
    n1.shell("docker-registry serve registry.yaml >registry.log 2>&1 & echo $! >registry.pid")
        .ok();
    eventually("the registry answers", || n1.get(REGISTRY, "/v2/").is_ok());
    for node in [2, 3] {
        n1.expose_registry(REGISTRY, cluster.on(node).listen(REGISTRY));
    }
}

/// Pushes an image as another machine would, so that no node keeps its name or a login.
fn publish(n1: &Machine, name: &str, version: &str) {
    let command = match version {
        "broken" => r#"["demo", "exit", "1"]"#,
        _ => r#"["demo", "serve"]"#,
    };
    let lines = format!("FROM orc/demo\nCOPY version /{name}\nCMD {command}\n");
    n1.file("image/Dockerfile", &lines)
        .file("image/version", version);
    let (orc, tag) = (n1.orc_path(), format!("{REGISTRY}/{name}:1"));
    n1.shell(&format!(
        "export DOCKER_CONFIG=$PWD/publisher; echo pass | {orc} login {REGISTRY} -u user --password-stdin \
         && {orc} image build -q -t {tag} image && {orc} image push {tag} && {orc} image rm {tag}"
    ))
    .ok();
}

#[test]
#[ignore = "slow"]
fn a_cluster_follows_good_and_broken_images_without_a_failed_request() {
    let cluster = Cluster::with_managers("update-cluster", 3, 0);
    let n1 = cluster.on(1);
    start_registry(&cluster);
    let messages = receiver(n1, "10.0.0.11:9001");
    let add = format!("registry add {REGISTRY} -u user --password-stdin");
    n1.shell(&format!("echo pass | {} {add}", n1.orc_path()))
        .ok();
    ["web", "base"]
        .iter()
        .for_each(|name| publish(n1, name, "1"));
    let server = GitServer::new(n1, "10.0.0.11:9418");
    n1.file(
        "source/app/Dockerfile",
        &format!("FROM {REGISTRY}/base:1\nENV APP=1\n"),
    );
    let common = "x-probe: {http: 80}, healthcheck: {interval: 200ms}, deploy: {replicas: 2, update_config: {order: start-first, monitor: 3s}}";
    let file = format!(
        "x-update: {{{RARELY}, action: apply}}\nservices:\n  web: {{image: '{REGISTRY}/web:1', ports: ['8081:80'], {common}}}\n  app: {{build: app, ports: ['8082:80'], {common}}}\n"
    );
    server.push(&file, "Start");
    n1.run(&format!("git add --insecure {} --name shop", server.url))
        .ok();
    messages.gets(&["commit_applied shop"]);
    let loads = [8081, 8082].map(|port| Load::at_rate(n1, &format!("10.0.0.11:{port}"), "/", 10));

    for (service, name) in [("web", "web"), ("app", "base")] {
        let job = format!("-p shop job run {service}/update");
        let gets = |event: &str| messages.gets(&[&format!("{event} shop/{service}")]);
        let version = || {
            n1.run(&format!("-p shop exec -T {service} demo cat /{name}"))
                .ok()
                .to_owned()
        };
        publish(n1, name, "2");
        n1.run(&job).ok();
        gets("update_applied");

        publish(n1, name, "broken");
        let revisions = || n1.run("-p shop history --format json").json().len();
        let before = revisions();
        n1.run(&job.replace("run", "run -d")).ok();
        eventually("the rollout has begun", || revisions() > before);
        replace_leader(&cluster);
        gets("update_rolled_back");
        n1.run(&job).says("is not tried again");
        assert_eq!(version(), "2");

        publish(n1, name, "3");
        n1.file("accounts", "");
        n1.run(&job).exits(1).never_says("up to date");
        gets("update_failed");
        replace_leader(&cluster);
        n1.run(&job).exits(1);
        n1.run("status --format json").says("update_failed");
        n1.file("accounts", ACCOUNT);
        n1.run(&job).ok();
        messages.gets(&[
            &format!("update_applied shop/{service}"),
            "update_recovered shop",
        ]);
        assert_eq!(version(), "3");
    }
    assert_eq!(loads.map(|load| load.failures().len()), [0, 0]);
    assert_eq!(messages.all(), "[]");
    n1.run("git ls").says("healthy");
    n1.run("git rm shop --down").ok();
    n1.stop_registry();
}

fn replace_leader(cluster: &Cluster) {
    let leader = cluster.leader(1);
    cluster.on(leader).kill_engine();
    let other = leader % 3 + 1;
    eventually("another manager leads", || cluster.leader(other) != leader);
    cluster.on(leader).run("ls");
    cluster.becomes_healthy(leader, 3);
}
