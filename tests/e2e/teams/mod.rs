//! Users with roles on stacks, the audit log, and the shared dashboard.

mod calls;
mod dashboard;
mod deploying;
mod images;
mod reasons;
mod sharing;
mod wire;

use crate::remote::Site;

/// Gives a user a key, and the rights as `orc access grant` takes them.
fn add_user(site: &Site, user: &str, rights: &str) {
    site.add_key(user);
    let grant = format!("access grant {user} {rights}");
    site.cluster.on(1).run(&grant).ok();
}

/// Returns the entries of the audit log as `USER ACTION STACK RESULT`, oldest first.
fn entries(log: &crate::support::Outcome) -> Vec<String> {
    let describe = |entry: serde_json::Value| {
        let fields = ["User", "Action", "Stack", "Result"];
        fields
            .map(|name| entry[name].as_str().expect("a text"))
            .join(" ")
    };
    log.exits(0).json().into_iter().map(describe).collect()
}
