//! Each role makes every call of the API, for its own stack and for another.

use std::collections::BTreeSet;

use client::cluster::{ApplyStack, FileDigests, StackSpec};
use serde_json::json;
use tonic::Code;

use super::wire::{Connection, Rpc};
use super::{add_user, entries};
use crate::remote::Site;
use crate::support::{Machine, eventually};

/// The roles of `calls.txt`, the lowest first. Each user is named after a role, and `anyone` has none.
const ROLES: [&str; 6] = ["anyone", "read", "operate", "deploy", "admin", "nobody"];
const OWN: &str = "shop";
const OTHER: &str = "blog";

/// A line of `calls.txt`.
struct Row {
    name: &'static str,
    role: &'static str,
    fields: Vec<&'static str>,
}

impl Row {
    fn all() -> Vec<Self> {
        let lines = include_str!("calls.txt").lines();
        let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        let parse = |line: &'static str| {
            let mut words = line.split_whitespace();
            let [name, role] = [(); 2].map(|()| words.next().expect("a call and a role"));
            let fields = words.collect();
            Self { name, role, fields }
        };
        lines.map(parse).collect()
    }

    fn is_about_a_stack(&self) -> bool {
        self.fields.iter().any(|field| field.contains('$'))
    }

    fn allows(&self, user: &str, stack: &str) -> bool {
        let rank = |role| {
            ROLES
                .iter()
                .position(|known| *known == role)
                .expect("a role")
        };
        rank(user) >= rank(self.role) && (stack == OWN || user == "admin")
    }

    /// Returns the request, and the number of messages to read from the response.
    fn request(&self, rpc: &Rpc, variables: &[(&str, String)]) -> (Vec<u8>, usize) {
        let (mut message, mut count) = (Vec::new(), usize::MAX);
        for field in &self.fields {
            let fill = |text: String, (name, value): &(&str, String)| text.replace(name, value);
            match field.split_once('=') {
                Some((path, value)) => {
                    message.extend(rpc.field(path, &variables.iter().fold(value.to_owned(), fill)));
                }
                None if *field == "?" => message.push(0xff),
                None => count = field[1..].parse().expect("a number"),
            }
        }
        (message, count)
    }
}

#[test]
fn every_call_is_classified() {
    let declared = BTreeSet::from_iter(Rpc::all().into_iter().map(|rpc| rpc.name));
    let listed = BTreeSet::from_iter(Row::all().iter().map(|row| row.name.to_owned()));
    let differences = Vec::from_iter(declared.symmetric_difference(&listed));
    assert!(
        differences.is_empty(),
        "update calls.txt and api/src/access/rules.rs: {differences:?}"
    );
}

/// Runs a stack that appears in each kind of listing, and returns the variables of `calls.txt` for it.
fn start_stack(server: &Machine, stack: &str) -> [(&'static str, String); 4] {
    let file = format!(
        "name: {stack}
services:
  web:
    build: app
    command: demo serve
    stop_grace_period: 0s
    volumes: ['data:/data']
    secrets: [key]
    x-routes: [{stack}.localhost]
    x-jobs: {{tidy: {{command: demo exit 0, schedule: '@yearly'}}}}
    deploy: {{placement: {{constraints: [node.hostname == n2]}}}}
  broken: {{image: orc/demo, command: demo exit 1}}
volumes: {{data: }}
secrets: {{key: {{name: {stack}_key, external: true}}}}"
    );
    server.compose(&file).file(
        "app/Dockerfile",
        &format!("FROM orc/demo\nLABEL stack={stack}"),
    );
    server
        .run(&format!("secret create {stack}_key app/Dockerfile"))
        .ok();
    server.run("up -d").ok();
    let project = json!({"name": format!("{stack}-new"), "services": {"web": {"image": "orc/demo", "scale": 0}}});
    let project = serde_json::from_value(project).expect("a project");
    let spec = StackSpec::from_project(&project, &FileDigests::default()).expect("a spec");
    let mut one_off = (*spec.services["web"]).clone();
    one_off.networks.clear();
    let task = server.container("web")["ID"].clone();
    [
        ("$STACK", stack.to_owned()),
        ("$TASK", task.as_str().expect("an id").to_owned()),
        ("$SPEC", json!(one_off).to_string()),
        ("$APPLY", json!(ApplyStack::new(spec)).to_string()),
    ]
}

/// Makes all calls as one user. Returns the wrong results, and the calls whose response has named the other stack.
async fn make_calls(
    site: &Site,
    user: &str,
    stacks: &[[(&str, String); 4]; 2],
) -> (Vec<String>, Vec<&'static str>) {
    let connection = Connection::open(&site.laptop, &format!("{user}-n2"));
    let (rpcs, mut wrong, mut revealing) = (Rpc::all(), Vec::new(), Vec::new());
    for row in Row::all() {
        let rpc = rpcs
            .iter()
            .find(|rpc| rpc.name == row.name)
            .expect("a call");
        for variables in &stacks[..1 + usize::from(row.is_about_a_stack())] {
            let stack = variables[0].1.as_str();
            let (message, count) = row.request(rpc, variables);
            let names_other = String::from_utf8_lossy(&message).contains(OTHER);
            let result = connection.call(rpc, message, count).await;
            // The socket for users does not even have the services for nodes.
            let refusal = if row.role == "nobody" {
                Code::Unimplemented
            } else {
                Code::PermissionDenied
            };
            let is_refused = result
                .as_ref()
                .is_err_and(|status| status.code() == refusal);
            let text = result.unwrap_or_else(|status| format!("{status:?}"));
            if is_refused == row.allows(user, stack) {
                wrong.push(format!(
                    "{user} on {stack}: {} {:?}: {text:.300}",
                    row.name, row.fields
                ));
            }
            if !names_other && text.contains(OTHER) {
                revealing.push(row.name);
            }
        }
    }
    (wrong, revealing)
}

#[test]
#[ignore = "downloads an SSH server"]
fn each_role_may_make_exactly_its_calls_and_learns_nothing_of_other_stacks() {
    let mut site = Site::with_managers("roles");
    let stacks = [OWN, OTHER].map(|stack| start_stack(site.cluster.on(2), stack));
    site.add_key("anyone");
    add_user(&site, "admin", "admin");
    for role in &ROLES[1..4] {
        add_user(&site, role, &format!("{role} {OWN}*"));
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    let (mut wrong, mut seen_by_admin) = (Vec::new(), Vec::new());
    // The admin goes first, and leaves entries about both stacks in the audit log.
    for user in ROLES[..5].iter().rev() {
        let (results, revealing) = runtime.block_on(make_calls(&site, user, &stacks));
        wrong.extend(results);
        match *user {
            "admin" => seen_by_admin = revealing,
            _ => wrong.extend(
                revealing
                    .iter()
                    .map(|name| format!("{name} shows {OTHER} to {user}")),
            ),
        }
    }
    drop(runtime);
    assert!(wrong.is_empty(), "{wrong:#?}");
    for name in "Control/List Control/Watch Control/Resources Control/GetCluster Monitor/Problems Monitor/Routes \
        Jobs/ListJobs Node/DiskUsage Node/ImageList Access/ReadLog".split(' ') {
        assert!(seen_by_admin.contains(&name), "{name} has nothing to hide: {seen_by_admin:?}");
    }

    let leader = site.cluster.leader(1);
    site.power_off(leader);
    let host = format!("admin-n{}", leader % 3 + 1);
    eventually("another manager leads", || {
        site.run_at(&host, "access grant late read shop").code == 0
    });
    let log = entries(&site.run_at(&host, "access log --format json"));
    for entry in [
        "deploy exec shop accepted",
        "deploy exec blog refused",
        "read cluster init  refused",
        "admin access grant  accepted",
    ] {
        assert!(log.iter().any(|found| found == entry), "{entry}: {log:#?}");
    }
}
