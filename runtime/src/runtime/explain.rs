//! Puts the errors of libcontainer into plain words. Their values name only a phase, and the cause is in the shim's log.

/// Returns the reason why a container did not start.
pub(super) fn plain_reason(reason: String, log: &str) -> String {
    if !["failed to ", "libcontainer failed"]
        .iter()
        .any(|start| reason.starts_with(start))
    {
        return reason;
    }
    let cause = log.lines().next().unwrap_or(&reason);
    let between = |start, end| Some(cause.split_once(start)?.1.split_once(end)?.0);
    if let Some((target, (_, why))) = between("destination: \"", "\"").zip(cause.rsplit_once("}: "))
    {
        return match why.starts_with("create ") {
            true => {
                format!("cannot mount on `{target}`: it is missing, and its directory is read-only")
            }
            false => format!("cannot mount on `{target}`: {why}"),
        };
    }
    if let Some(setting) = between("failed to set sysctl ", ": ") {
        return format!("the kernel refuses the sysctl `{setting}`");
    }
    if cause.contains("failed to fork") {
        return "cannot create its first process; is `pids_limit` too low?".to_owned();
    }
    if cause.contains("MemoryController") {
        return "the kernel refuses its memory limits; is `mem_limit` too low?".to_owned();
    }
    let innermost = cause.rsplit(" : ").next().unwrap_or(cause);
    innermost.replacen("failed to ", "cannot ", 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn phases_and_debug_output_are_left_out() {
        let phases = "failed to create container: exec process failed with error error in executing process : failed to prepare rootfs";
        let mount = r#"failed to mount Mount { destination: "/sys/x", typ: Some("bind"), gid_mappings: None }"#;
        for (log, expect) in [
            (
                &*format!("{mount}: create next directory component failed"),
                "cannot mount on `/sys/x`: it is missing, and its directory is read-only",
            ),
            (
                &format!("{mount}: No such device\nmore"),
                "cannot mount on `/sys/x`: No such device",
            ),
            (
                "failed to set sysctl a.b=c: Invalid argument (os error 22)",
                "the kernel refuses the sysctl `a.b=c`",
            ),
            (
                "failed to apply cgroup pid=Pid(48) err=V1(MemoryController(UnableToSet { target: 9 }))",
                "the kernel refuses its memory limits; is `mem_limit` too low?",
            ),
            ("failed to apply the limits", "cannot apply the limits"),
            ("", "cannot prepare rootfs"),
        ] {
            assert_eq!(plain_reason(phases.to_owned(), log), expect);
        }
        assert_eq!(
            plain_reason("cannot set x".to_owned(), "failed to execute payload"),
            "cannot set x"
        );
    }
}
