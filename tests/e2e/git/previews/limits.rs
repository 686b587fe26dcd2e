//! What previews must not do to production.

use super::{MANIFEST, answers, delete, end, exec, file, follow, preview, previews, push, serves};
use crate::routes::{Pebble, certify, set_hosts};
use crate::support::{Cluster, GitServer, Machine, Receiver, eventually};

#[test]
#[ignore = "slow"]
fn a_branch_is_refused_what_was_not_given_to_previews() {
    skip::unless_installed(&["curl"]);
    let machine = Machine::new("preview-refusals");
    let server = GitServer::local(&machine);
    machine
        .file("key", "word")
        .run("secret create key key")
        .ok();
    follow(&machine, &server, "max: 1", "--interval 1s");
    let check = |compose: &str, expect: &str| {
        let commit = push(&machine, "preview/a", compose);
        let found = preview(&machine, "preview/a", "Detail", &commit[..7]);
        preview(&machine, "preview/a", "Detail", expect);
        found
    };
    let plain = file("branch", "");
    let host = "${DOMAIN:-shop.localhost}";
    check(
        &plain.replace(host, "shop.localhost"),
        "must contain `${ORC_PREVIEW}`",
    );
    check(
        &plain.replace("{name:", "{external: true, name:"),
        "does not own volume `shop_data`",
    );
    check(&file("branch", "privileged: true"), "restricted");
    check(&file("branch", "env_file: [/etc/hostname]"), "restricted");
    let network = "networks: {default: {external: true, name: shop_default}}";
    check(
        &(plain.clone() + network),
        "does not own network `shop_default`",
    );
    let secret = file("branch", "secrets: [key]") + "secrets: {key: {external: true}}";
    check(&secret, "`orc git grant infra --previews secret:key`");
    // A broken branch is neither a failed sync nor an outage.
    machine.run("git sync").ok();
    // Each retry briefly changes the state.
    let name = preview(&machine, "preview/a", "State", "rejected")["Preview"].clone();
    eventually("`status` and `why` report the rejection", || {
        let why = machine.orc(&["-p", name.as_str().expect("a name"), "why"]);
        let status = machine.run("status");
        status
            .ok()
            .contains("preview of branch `preview/a` was rejected")
            && why.ok().contains("does not own secret")
    });

    machine.run("git grant infra --previews secret:key").ok();
    let name = serves(&machine, "preview/a", "", "branch");
    assert_eq!(exec(&machine, &name, "cat /run/secrets/key"), "word");
    exec(&machine, &name, "write /data/row draft");
    machine
        .run(&format!("git set {name} --restricted=false"))
        .exits(1)
        .says("is a preview");

    a_second_branch_waits_for_the_end_of(&machine, &name);
    let commit = push(&machine, "preview/a", &plain);
    serves(&machine, "preview/a", &commit, "branch");
    assert_eq!(exec(&machine, &name, "cat /data/row"), "draft");
    exec(&machine, &name, "write /state/row draft");
    let commit = push(
        &machine,
        "preview/a",
        &file("moved", "").replace("./state", "./other"),
    );
    serves(&machine, "preview/a", &commit, "moved");
    end(&machine);
    machine.run("secret rm key").ok();
    machine.run("engine stop").ok();
    machine.shows_nothing_left();
}

fn a_second_branch_waits_for_the_end_of(machine: &Machine, first_preview: &str) {
    let receiver = Receiver::new(machine.listen("127.0.0.1:7000"), 0);
    machine.run("notify add http://127.0.0.1:7000/hook").ok();
    push(machine, "preview/b", &file("branch", ""));
    let skipped = "no preview for `preview/b`: `max` is 1";
    machine.run("git sync infra").exits(0).says(skipped);
    machine.run("access grant dev read shop-preview-*").ok();
    machine
        .run(&format!("access grant guest read {first_preview}"))
        .ok();
    machine.run_as("dev", "git ls infra").exits(0).says(skipped);
    machine
        .run_as("guest", "git ls infra")
        .exits(0)
        .never_says("preview/b");
    eventually("the limit is a problem", || {
        machine.run("status").stdout.contains(skipped) && receiver.all().contains("preview_skipped")
    });
    machine.run(&format!("git rm {first_preview}")).ok();
    serves(machine, "preview/b", "", "branch");
    delete(machine, "preview/b");
    eventually("the end of the wait is announced", || {
        receiver.all().contains("previews_complete")
    });
}

#[test]
#[ignore = "slow"]
fn endless_builds_of_previews_do_not_hold_up_production_and_end_with_their_branches() {
    skip::unless_installed(&["curl"]);
    let machine = Machine::new("preview-builds");
    let server = GitServer::local(&machine);
    follow(&machine, &server, "max: 30", "--interval 1s");
    let built = |word: &str| file(word, "").replace("image: orc/demo", "build: .");
    let step = |command: &str| format!("FROM orc/demo\nRUN [\"demo\", {command}]");
    let write = step(r#""write", "/built", "yes""#);
    machine.file("source/Dockerfile", &write);
    let commit = push(&machine, "preview/built", &built("branch"));
    let name = serves(&machine, "preview/built", &commit, "branch");
    let has_image = || machine.run("image ls").ok().contains(&name);
    assert!(has_image());

    // There are more of them than stacks that are applied at the same time.
    machine.file("source/Dockerfile", &step(r#""sleep", "4242""#));
    let endless = push(&machine, "preview/endless", &built("never"));
    let copies = format!(
        "for n in $(seq 17); do git -C served/infra.git branch preview/copy-$n {endless}; done"
    );
    machine.shell(&copies).ok();
    let builds = || machine.pids_of("demo sleep 4242").len();
    eventually("all previews are building or waiting", || {
        let all = previews(&machine);
        builds() == 2 && all.iter().filter(|it| it["State"] == "applying").count() == 18
    });
    let commit = push(&machine, "preview/quick", &file("quick", ""));
    serves(&machine, "preview/quick", &commit, "quick");
    machine.file("source/Dockerfile", &write);
    server.push(&built("release"), "Release");
    machine.run("git sync").ok();
    answers(&machine, "http://shop.localhost", "release");
    assert_eq!(builds(), 2);

    let all = "git for-each-ref --format='delete %(refname)' refs/heads/preview | grep -v built | git update-ref --stdin";
    machine.shell(&format!("cd served/infra.git && {all}")).ok();
    eventually("the builds end with their previews", || {
        builds() == 0 && previews(&machine).len() == 1
    });
    delete(&machine, "preview/built");
    eventually("the image is removed with its preview", || !has_image());
    end(&machine);
    machine.run("engine stop").ok();
    machine.shows_nothing_left();
}

#[test]
#[ignore = "slow"]
fn a_preview_expires_but_not_while_its_server_is_down() {
    let machine = Machine::new("preview-expiry");
    let server = GitServer::new(&machine, "127.0.0.1:3000");
    // Without polls, only the commands below list the branches.
    follow(&machine, &server, "expire: 1s", "--interval 99999h");
    let commit = push(
        &machine,
        "preview/a",
        "services: {web: {image: orc/demo, scale: 0}}",
    );
    machine.run("git sync").ok();
    let expiry = preview(&machine, "preview/a", "Commit", &commit)["ExpiresAt"].clone();
    machine.file("served/answer", "Status: 503 Unavailable\r\n\r\n");
    // `date` refuses a time that has both an offset and a zone.
    let expiry = machine.shell(&format!("date -d {expiry} +%s").replace(" UTC", ""));
    let is_late = format!("test $(date +%s) -gt $(({} + 3))", expiry.ok());
    eventually("syncs fail until well after the expiry", || {
        machine.run("git sync").exits(1);
        machine.shell(&is_late).code == 0
    });
    assert_eq!(
        preview(&machine, "preview/a", "Commit", &commit)["State"],
        "healthy"
    );
    machine.shell("rm served/answer").ok();
    machine.run("git sync").ok();
    eventually("the preview has expired", || previews(&machine).is_empty());
    end(&machine);
}

#[test]
#[ignore = "slow"]
fn a_preview_needs_a_signed_commit_but_may_be_rebased() {
    skip::unless_installed(&["curl", "ssh-keygen"]);
    let machine = Machine::new("preview-signed");
    let server = GitServer::local(&machine);
    let sign = "ssh-keygen -qt ed25519 -N '' -f key && chown 0 key && cd source && git config gpg.format ssh \
        && git config user.signingkey $PWD/../key && git config commit.gpgsign true";
    machine.shell(sign).ok();
    follow(&machine, &server, "", "--interval 1s --signers key.pub");
    for word in ["first", "rebased"] {
        let commit = push(&machine, "preview/a", &file(word, ""));
        serves(&machine, "preview/a", &commit, word);
    }
    machine
        .shell("git -C source config commit.gpgsign false")
        .ok();
    for branch in ["preview/a", "preview/b"] {
        push(&machine, branch, &file("unsigned", ""));
        let found = preview(&machine, branch, "Detail", "has no valid ssh signature");
        assert_eq!(found["Commit"].is_null(), branch == "preview/b");
    }
    let url = preview(&machine, "preview/a", "State", "rejected")["Urls"][0].clone();
    answers(&machine, url.as_str().expect("a URL"), "rebased");
    end(&machine);
    machine.run("engine stop").ok();
    machine.shows_nothing_left();
}

#[test]
#[ignore = "slow"]
fn previews_use_a_wildcard_certificate_or_a_small_budget() {
    skip::unless_installed(&["curl"]);
    let machine = Machine::new("preview-certificates");
    let server = GitServer::local(&machine);
    let hosts = Vec::from_iter((1..=20).map(|number| format!("h{number}.test")));
    let pebble = Pebble::start(&machine, "127.0.0.1", ("127.0.0.1", 80), 90 * 86_400);
    machine
        .run(&format!("route set {}", pebble.flags("127.0.0.1")))
        .ok();
    certify(&machine, "wild", "DNS:*.wild.test");
    machine.shell("cp wild.pem source").ok();
    let production = |hosts: &[String]| {
        let wildcard = "{host: '*.wild.test', certificate: wild}";
        let routes = format!("{wildcard}, {}", hosts.join(", "));
        file("production", "").replace("'${DOMAIN:-shop.localhost}'", &routes)
            + "secrets: {wild: {file: wild.pem}}"
    };
    let domains = "DOMAIN: '${ORC_PREVIEW}.wild.test', OWN: '${ORC_PREVIEW}.own.test'";
    let manifest = MANIFEST.replace("DOMAIN: '${ORC_PREVIEW}.localhost'", domains);
    machine.file("source/orc.yaml", &manifest.replace("MORE", ""));
    server.push(&production(&hosts[..18]), "Start");
    let mut known = hosts.join(" ");
    set_hosts(&machine, &format!("127.0.0.1 {known}"));
    machine
        .run(&format!("git add {} --interval 1s", server.url))
        .ok();
    let issued = |count: usize| {
        eventually(&format!("{count} are issued"), || {
            pebble.count("Issued certificate") == count
        })
    };
    issued(18);

    let mut start = |branch: &str, variable: &str| {
        push(
            &machine,
            branch,
            &file("branch", "").replace("DOMAIN:-shop.localhost", variable),
        );
        let url = preview(&machine, branch, "State", "healthy")["Urls"][0].clone();
        let url = url.as_str().expect("a URL").to_owned();
        known = format!("{known} {}", url.trim_start_matches("https://"));
        machine.file("hosts", &format!("127.0.0.1 localhost {known}\n"));
        url
    };
    answers(
        &machine,
        &format!("--cacert wild.crt {}", start("preview/covered", "DOMAIN")),
        "branch",
    );
    let urls = ["preview/a", "preview/b", "preview/c"].map(|branch| start(branch, "OWN"));
    issued(20);
    eventually("the third has to wait", || {
        machine
            .run("status")
            .exits(0)
            .stdout
            .contains("leaves the rest of the rate limit")
    });
    let works = |url: &&String| {
        machine
            .shell(&format!("curl -fsm 5 --cacert root.crt {url}"))
            .code
            == 0
    };
    eventually("two have a certificate", || {
        urls.iter().filter(works).count() == 2
    });
    server.push(&production(&hosts), "Add two hosts");
    issued(22);
    end(&machine);
}

#[test]
fn a_preview_reaches_production_on_no_node_until_it_is_permitted() {
    skip::unless_installed(&["curl"]);
    let cluster = Cluster::new("preview-isolation", 1);
    let n1 = cluster.on(1);
    n1.compose(
        "name: db\nservices: {db: {image: orc/demo, command: demo serve, ports: ['5432:80']}}",
    )
    .run("up -d --wait")
    .ok();
    let server = GitServer::new(n1, "10.0.0.11:9418");
    follow(n1, &server, "max: 1", "--insecure --interval 1s");
    let commit = push(n1, "preview/a", &file("branch", ""));
    let stack = serves(n1, "preview/a", &commit, "branch");
    let reaches = |stack: &str, address: &str| {
        let request = format!("-p {stack} exec -T web demo get http://{address}/");
        n1.run(&request).code == 0
    };
    let production = ["10.0.0.11:5432", "10.0.0.12:5432"];
    for address in production {
        eventually(address, || reaches("shop", address));
        assert!(!reaches(&stack, address), "{address}");
    }
    assert!(reaches(&stack, "web"));

    n1.file(
        "source/Dockerfile",
        &format!(
            "FROM orc/demo\nRUN [\"demo\", \"get\", \"http://{}/\"]\n",
            production[1]
        ),
    );
    let built = file("built", "build: .").replace("    image: orc/demo\n", "");
    let commit = push(n1, "preview/a", &built);
    preview(n1, "preview/a", "Detail", &commit[..7]);
    preview(n1, "preview/a", "State", "rejected");

    n1.run("git grant infra --previews host:services").ok();
    serves(n1, "preview/a", &commit, "built");
    for address in production {
        eventually(address, || reaches(&stack, address));
    }
    n1.run("-p db down -t 1").ok();
    end(n1);
}
