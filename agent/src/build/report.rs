//! Sends progress, output and findings to the caller, and stops the build if the caller has gone.

use api::node::build_progress::Kind;
use api::node::{BuildFinding, BuildProgress};
use dockerfile::Severity;

use super::{Build, Findings, locked};

impl Build {
    /// Reports warnings. Fails if the Dockerfile asks to treat them as errors.
    pub(super) async fn accept(&self, mut findings: Findings) -> Result<(), Findings> {
        if findings
            .iter()
            .any(|finding| finding.severity == Severity::Error)
        {
            return Err(findings);
        }
        findings.retain(|finding| !locked(&self.warnings).contains(finding));
        locked(&self.warnings).extend(findings.clone());
        self.report(findings).await;
        Ok(())
    }

    pub(super) async fn report(&self, findings: Findings) {
        for finding in findings {
            let number = |number: usize| number.try_into().unwrap_or(u32::MAX);
            let finding = BuildFinding {
                rule: finding.rule.unwrap_or_default().to_owned(),
                is_error: finding.severity == Severity::Error,
                line: number(finding.location.line),
                column: number(finding.location.column),
                length: number(finding.location.length),
                message: finding.message,
                hint: finding.hint.unwrap_or_default(),
                option: finding.option.unwrap_or_default(),
            };
            self.send(0, Kind::Finding(finding)).await;
        }
    }

    pub(super) async fn output(&self, stage: usize, bytes: Vec<u8>) {
        self.send(stage, Kind::Output(bytes)).await;
    }

    /// Sends a message about a stage, and adds it to the log.
    pub(super) async fn send(&self, stage: usize, kind: Kind) {
        match &kind {
            Kind::Output(bytes) => locked(&self.log).write(bytes),
            Kind::Step(step) => {
                let cached = if step.cached { " (unchanged)" } else { "" };
                let (stage, number, total) = (&step.stage, step.number, step.total);
                let line = format!("=> {stage} {number}/{total} {}{cached}\n", step.text);
                locked(&self.log).write(line.as_bytes());
            }
            Kind::Finding(finding) if finding.is_error => {
                let line = format!("=> error in line {}: {}\n", finding.line, finding.message);
                locked(&self.log).write(line.as_bytes());
            }
            _ => {}
        }
        let stage = stage.try_into().unwrap_or(u32::MAX);
        let kind = Some(kind);
        // The caller may have gone. The next step notices that.
        let _ = self.progress.send(Ok(BuildProgress { stage, kind })).await;
    }

    /// Stops all stages. Returns the first failure, because later ones only follow from it.
    pub(super) fn fail(&self, findings: Findings) -> Findings {
        self.failed
            .send_modify(|first| _ = first.get_or_insert(findings));
        self.failed.borrow().clone().unwrap_or_default()
    }

    /// Returns whether the caller has gone, or another stage has failed.
    pub(super) fn is_stopped(&self) -> bool {
        self.progress.is_closed() || self.failed.borrow().is_some()
    }

    /// Waits until [`Build::is_stopped`] returns true.
    pub(super) async fn stopped(&self) {
        let mut failed = self.failed.subscribe();
        tokio::select! {
            () = self.progress.closed() => {}
            // The sender lives as long as the build.
            _ = failed.wait_for(Option::is_some) => {}
        }
    }
}
