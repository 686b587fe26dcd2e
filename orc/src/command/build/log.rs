//! `orc logs --build`: prints the output of the last builds of services.

use client::build::image_name;
use client::failure::{Failure, Outcome};

use crate::global::Global;
use crate::output::{Output, raw};
use crate::project;

/// Prints the output of the last build of each service.
pub(crate) async fn print_log(services: &[String], global: &Global, output: &Output) -> Outcome {
    let request = project::request_without_env_files(global, services)?;
    let loaded = project::load_briefly(&request, output)?;
    let project = project::project(&loaded)?;
    let mut client = global.connect().await?;
    let named = |name: &&String| services.is_empty() || services.contains(name);
    for name in project.services.keys().filter(named) {
        let service = &project.services[name];
        let image = service
            .image
            .clone()
            .unwrap_or_else(|| image_name(&project.name, name));
        if service.build.is_none() {
            if services.is_empty() {
                continue;
            }
            return Err(Failure::new(format!(
                "service `{name}` has no `build` section"
            )));
        }
        let failed = |status| client::refusal("cannot read the output of the build", &status);
        let mut log = client.build_log(image).await?;
        while let Some(part) = log.message().await.map_err(failed)? {
            raw::stdout(&part.data);
        }
    }
    Ok(())
}
