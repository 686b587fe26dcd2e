//! `orc graph`: draws the services and their dependencies. Docker compose has no such command.

use compose_spec::DependencyGraph;

use crate::global::Global;
use crate::output::Output;
use crate::project;
use client::failure::Outcome;

/// Flags of `orc graph`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    /// Services to show, with their dependencies [default: all]
    services: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, clap::ValueEnum)]
enum Format {
    /// Text tree, with each service above its dependencies
    #[default]
    Tree,
    /// Graphviz DOT
    Dot,
    /// Mermaid, which many sites render in Markdown
    Mermaid,
}

/// Prints the graph.
pub(crate) fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let request = project::request_without_env_files(global, &args.services)?;
    let loaded = project::load_briefly(&request, output)?;
    let graph = DependencyGraph::new(project::project(&loaded)?);
    output.data(&match args.format {
        Format::Tree => graph.tree(),
        Format::Dot => graph.dot(),
        Format::Mermaid => graph.mermaid(),
    });
    Ok(())
}
