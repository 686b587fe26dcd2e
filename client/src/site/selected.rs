//! Loads the services that a command such as `up` or `run` is about to start.

use compose_spec::{Diagnostic, Files, LoadOptions, LoadRequest, Loaded};

use super::Site;
use crate::failure::Outcome;
use crate::report::Report;

impl Site {
    /// Like [`Site::load_runnable`]. With `no_deps`, the dependencies of the selected services are neither checked nor
    /// part of the project.
    pub fn load_selected(
        &self,
        request: &LoadRequest,
        no_deps: bool,
        files: &dyn Files,
        output: &dyn Report,
    ) -> Outcome<(Loaded, Vec<Diagnostic>)> {
        let mut options = LoadOptions::default();
        options.no_deps = no_deps;
        self.load_with_options(request, options, files, output)
    }

    /// Like [`Site::load_selected`], but `depends_on` still names the skipped services, as the stored spec does.
    pub fn load_keeping_order(
        &self,
        request: &LoadRequest,
        no_deps: bool,
        files: &dyn Files,
        output: &dyn Report,
    ) -> Outcome<(Loaded, Vec<Diagnostic>)> {
        let mut options = LoadOptions::default();
        options.no_deps = no_deps;
        options.keeps_depends_on = true;
        self.load_with_options(request, options, files, output)
    }

    fn load_with_options(
        &self,
        request: &LoadRequest,
        options: LoadOptions,
        files: &dyn Files,
        output: &dyn Report,
    ) -> Outcome<(Loaded, Vec<Diagnostic>)> {
        let request = LoadRequest {
            target: self.target(),
            ..request.clone()
        };
        self.check_runnable(
            compose_spec::load_with(&request, options, files),
            &[],
            output,
        )
    }
}
