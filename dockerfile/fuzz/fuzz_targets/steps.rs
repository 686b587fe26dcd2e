//! Any Dockerfile either results in steps or is refused.
#![no_main]

use dockerfile::{ImageConfig, Options, parse};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let Ok((file, _)) = parse(text) else { return };
    let options = Options::default();
    let Ok(plan) = file.plan(&options) else {
        return;
    };
    // Each stage gets the result of the previous one, so that `ONBUILD` runs.
    let mut config = ImageConfig::default();
    for stage in 0..=plan.target {
        let _ = plan.base(stage);
        if let Ok(evaluated) = plan.evaluate(stage, config.clone(), None) {
            config = evaluated.config;
        }
    }
});
