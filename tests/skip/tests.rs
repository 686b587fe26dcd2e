//! Starts this test binary again, from a caller with unusual settings.

use std::process::Command;

/// Is set in the second process.
const INNER: &str = "ORC_TESTS_INNER";

fn shell(script: &str) -> String {
    let program = std::env::current_exe().unwrap();
    let output = Command::new("sh")
        .args(["-c", script])
        .arg(program)
        .output()
        .unwrap();
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn child_processes_inherit_nothing_from_the_caller_of_the_tests() {
    if std::env::var_os(INNER).is_none() {
        let variables =
            format!("{INNER}=1 COMPOSE_FILE=a DOCKER_HOST=b https_proxy=c ORC_SIM_SEED=7");
        let output = shell(&format!("trap '' HUP INT; umask 077; {variables} \"$0\""));
        assert!(output.contains(" 1 passed"), "{output}");
        return;
    }
    assert_eq!(
        shell("umask; echo $COMPOSE_FILE $DOCKER_HOST $https_proxy $ORC_SIM_SEED"),
        "0022\n7\n"
    );
    for signal in ["HUP", "INT"] {
        assert_eq!(
            shell(&format!("echo before; kill -{signal} $$; echo after")),
            "before\n"
        );
    }
    assert_eq!(
        crate::proxy_settings(),
        [("https_proxy".into(), "c".into())]
    );
}
