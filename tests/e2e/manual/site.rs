//! Builds the manual with mdBook, and tries its search in a real browser.

use crate::support::{Browser, Machine, conda, eventually_some};

/// Terms that people search for, each with the page that must be the first result.
const SEARCHES: [(&str, &str); 24] = [
    ("GitOps", "guides/gitops"),
    ("reverse proxy", "guides/reverse-proxy"),
    ("ACME", "guides/reverse-proxy"),
    ("zero-downtime", "guides/zero-downtime-deployments"),
    ("canary", "guides/zero-downtime-deployments"),
    ("autoscaling", "guides/autoscaling"),
    ("high availability", "guides/high-availability"),
    ("disaster recovery", "guides/disaster-recovery"),
    ("retention", "guides/backups"),
    ("air-gapped", "guides/air-gapped-installation"),
    ("port forwarding", "guides/remote-access"),
    ("multi-platform", "guides/building-images"),
    ("troubleshooting", "guides/troubleshooting"),
    ("environment variable", "reference/environment-variables"),
    ("IP address", "concepts/networking"),
    ("NAT", "concepts/networking"),
    ("binary", "getting-started/installation"),
    ("rootless", "guides/rootless-mode"),
    ("GPU", "guides/gpus"),
    ("certificate authority", "guides/clusters"),
    ("read-only SSH key", "guides/remote-access"),
    ("cron", "guides/scheduled-jobs"),
    ("secrets", "guides/secrets"),
    ("exit codes", "reference/exit-codes"),
];

#[test]
#[ignore = "downloads mdBook"]
fn the_search_finds_each_feature_by_its_usual_name() {
    let machine = Machine::new("site");
    let mdbook = conda(&["mdbook"]).join("mdbook");
    let docs = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs");
    let site = machine.work().join("site");
    let build = format!(
        "'{}' build '{docs}' --dest-dir '{}'",
        mdbook.display(),
        site.display()
    );
    machine
        .shell(&build)
        .exits(0)
        .never_says("WARN")
        .never_says("ERROR");

    let browser = Browser::start(&machine);
    let mut wrong = Vec::new();
    for (term, page) in SEARCHES {
        browser.open(&format!("file://{}/index.html", site.display()));
        browser.click("#mdbook-search-toggle");
        browser.press("#mdbook-searchbar", term);
        browser.shows("#mdbook-searchresults-header", &format!("for '{term}'"));
        let first = eventually_some("there is a result", || {
            let link = browser.eval("document.querySelector('#mdbook-searchresults a')?.href");
            link.as_str().map(str::to_owned)
        });
        if !first.contains(&format!("/{page}.html")) {
            wrong.push(format!("{term}: {first}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
