//! Runs the blocks of README.md as they are written, and checks their results.

mod bad_days;
mod blocks;
mod cluster;
mod machine;
mod others;
mod tutorial;

use blocks::Section;

/// The heading of the block that builds, installs and tests orc. `.ci/run` runs its `cargo` commands.
const TITLE: &str = "orc";

/// Defines a test for each heading. The function with its name gets the section, and must run all of its lines.
macro_rules! scenarios {
    ($($(#[$attribute:meta])* $heading:literal => $module:ident::$name:ident,)*) => {
        const HEADINGS: &[&str] = &[$($heading),*];
        $(
            #[test]
            $(#[$attribute])*
            fn $name() {
                let mut section = Section::new($heading);
                $module::$name(&mut section);
                section.assert_all_lines_ran();
            }
        )*
    };
}

scenarios! {
    "Run a stack" => machine::the_first_stack_answers_from_three_replicas,
    "Change it" => machine::a_change_is_planned_rolled_back_and_watched,
    "Keep data" => machine::a_deleted_volume_is_restored,
    "Serve it with HTTPS" => machine::the_printed_url_of_a_route_answers,
    #[ignore = "downloads an SSH server"]
    "Run a cluster" => cluster::a_cluster_is_created_and_used_from_a_laptop,
    "Deploy with `git push`" => machine::a_commit_changes_a_followed_stack,
    "See it, and let it scale" => machine::metrics_notifications_and_the_dashboard_work,
    "Check it, and carry it to a closed site" => machine::an_audited_stack_runs_from_its_bundle,
    #[ignore = "downloads Apptainer and Debian packages for images"]
    "Load an image of Apptainer" => others::a_sif_of_redis_answers_as_a_service,
    #[ignore = "downloads Docker"]
    "Come from Docker" => others::a_project_of_docker_is_taken_over,
}

#[test]
fn each_block_has_a_scenario() {
    let lines = blocks::lines(blocks::README);
    let (first, others): (Vec<_>, Vec<_>) = lines.iter().partition(|line| line.heading == TITLE);
    assert_eq!(first.len(), 3, "`.ci/run` knows only three: {first:#?}");
    let mut headings = Vec::from_iter(others.iter().map(|line| line.heading));
    headings.dedup();
    assert_eq!(headings, HEADINGS, "left: README.md, right: the scenarios");
}
