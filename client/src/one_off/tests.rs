//! The Compose file that the flags of `orc run` become.

use super::*;

#[test]
fn flags_are_converted_to_a_compose_file() {
    let overrides = RunOverrides {
        command: vec!["echo".to_owned(), "$HOME".to_owned()],
        env: vec!["A=b".to_owned()],
        publish: vec!["8080:80".to_owned()],
        ..RunOverrides::default()
    };
    let expect = "services:\n  \"web\":\n    command: [\"echo\",\"$$HOME\"]\n    container_name: !reset null\n    \
                      environment: [\"A=b\"]\n    ports: !override [\"8080:80\"]\n    restart: \"no\"\n    \
                      scale: !reset null\n    depends_on: !reset null\n    tty: false\n    \
                      stdin_open: false\n    deploy: {endpoint_mode: !reset null, mode: !reset null, \
                      replicas: !reset null, restart_policy: !reset null, rollback_config: !reset null, \
                      update_config: !reset null, x-autoscale: !reset null, x-balance: !reset null}\n";
    assert_eq!(overlay("web", &overrides), expect);
}
