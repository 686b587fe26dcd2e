//! Runs the walkthroughs of the README and the manual as they are written, and checks the site and the examples.

mod bad_days;
mod blocks;
mod cluster;
mod machine;
mod others;
mod schemas;
mod site;
mod tutorial;

use blocks::Section;

const README: &str = include_str!("../../../README.md");

/// Defines a test for each walkthrough. The function with its name gets the blocks below the headings, and must run all
/// of their lines.
macro_rules! scenarios {
    ($($(#[$attribute:meta])* $($page:literal: $heading:literal),+ => $module:ident::$name:ident,)*) => {$(
        #[test]
        $(#[$attribute])*
        fn $name() {
            let mut section = Section::default();
            $(section.append(include_str!(concat!("../../../", $page)), $heading);)+
            $module::$name(&mut section);
            section.assert_all_lines_ran();
        }
    )*};
}

scenarios! {
    "README.md": "Example" => machine::the_example_of_the_readme_prints_what_it_shows,
    "docs/getting-started/quickstart.md": "Run a stack"
        => machine::the_first_stack_answers_from_three_replicas,
    "docs/getting-started/quickstart.md": "Change a running stack"
        => machine::a_change_is_planned_rolled_back_and_watched,
    "docs/concepts/volumes.md": "Export and import a volume" => machine::a_deleted_volume_is_restored,
    "docs/guides/reverse-proxy.md": "Try it on a laptop" => machine::the_printed_url_of_a_route_answers,
    #[ignore = "downloads an SSH server"]
    "docs/guides/clusters.md": "Create a two-node cluster",
    "docs/guides/remote-access.md": "Deploy from a laptop",
    "docs/guides/clusters.md": "Try a cluster on one machine"
        => cluster::a_cluster_is_created_and_used_from_a_laptop,
    #[ignore = "downloads an SSH server"]
    "docs/guides/deploy-from-ci.md": "Create a key that can deploy one stack"
        => cluster::a_ci_key_deploys_one_stack_and_nothing_else,
    "docs/guides/gitops.md": "Try GitOps with a local repository"
        => machine::a_commit_changes_a_followed_stack,
    "docs/guides/monitoring.md": "Try it with an example stack"
        => machine::metrics_notifications_and_the_dashboard_work,
    "docs/guides/air-gapped-installation.md": "Create and run a bundle"
        => machine::an_audited_stack_runs_from_its_bundle,
    #[ignore = "downloads Apptainer and Debian packages for images"]
    "docs/guides/apptainer-and-slurm.md": "Load an Apptainer image"
        => others::a_sif_of_redis_answers_as_a_service,
    #[ignore = "downloads Docker"]
    "docs/guides/docker-compatibility.md": "Try it with an example project"
        => others::a_project_of_docker_is_taken_over,
}

/// `.ci/run` runs the `cargo` commands below the title.
#[test]
fn each_block_of_the_readme_is_run() {
    let lines = blocks::lines(README);
    let (first, others): (Vec<_>, Vec<_>) = lines.iter().partition(|line| line.heading == "orc");
    assert_eq!(first.len(), 3, "`.ci/run` knows only three: {first:#?}");
    assert!(others.iter().all(|line| line.heading == "Example"));
}
