//! Ansible's Compose modules report the same changes with orc as with Docker Compose.

use crate::support::{Dockerd, Machine, conda, tools};

/// Runs each step in check mode and then for real, and appends both results to a file.
const STEP: &str = r#"
- ansible.builtin.shell: "{{ step.prepare }}"
  when: step.prepare is defined
- action: "community.docker.{{ step.module | default('docker_compose_v2') }}"
  args: "{{ {'project_src': inventory_hostname} | combine(step.with | default({})) }}"
  check_mode: true
  register: planned
- action: "community.docker.{{ step.module | default('docker_compose_v2') }}"
  args: "{{ {'project_src': inventory_hostname} | combine(step.with | default({})) }}"
  register: applied
- ansible.builtin.shell: >-
    echo '{{ step.name }}: {{ planned.changed }} {{ applied.changed }} {{ applied.stdout if step.prints | default(false) }}'
    >>{{ inventory_hostname }}/results
"#;

const PLAYBOOK: &str = r#"
- hosts: all
  connection: local
  gather_facts: false
  strategy: free
  environment: {DOCKER_CONFIG: "{{ playbook_dir }}/{{ inventory_hostname }}/docker"}
  tasks:
    - ansible.builtin.include_tasks: step.yaml
      loop_control: {loop_var: step}
      loop:
        - {name: pull, module: docker_compose_v2_pull}
        - {name: pull again, module: docker_compose_v2_pull}
        - {name: pull if missing, module: docker_compose_v2_pull, with: {policy: missing}}
        - {name: create, with: {state: stopped}}
        - {name: up}
        - {name: up again}
        - {name: edit, prepare: "sed -i s/600/601/ {{ inventory_hostname }}/compose.yaml"}
        - name: pull a moved tag
          module: docker_compose_v2_pull
          prepare: "crane copy 127.0.0.1:5000/box:2 127.0.0.1:5000/{{ inventory_hostname }}:1"
        - {name: keep, with: {recreate: never}}
        - {name: up with the new image}
        - {name: scale, with: {scale: {web: 2}}}
        - {name: scale back}
        - {name: exec, module: docker_compose_v2_exec, with: {service: web, command: cat /release}, prints: true}
        - {name: run, module: docker_compose_v2_run, with: {service: web, command: echo hi, cleanup: true}, prints: true}
        - {name: restart, with: {state: restarted}}
        - {name: stop, with: {state: stopped}}
        - {name: stop again, with: {state: stopped}}
        - {name: down, with: {state: absent}}
        - {name: down again, with: {state: absent}}
        - {name: remove volumes, with: {state: absent, remove_volumes: true}}
        - {name: remove images, with: {state: absent, remove_images: all}}
"#;

/// conda-forge's Compose reports the version `dev`, which Ansible refuses.
const COMPOSE: &str = r#"#!/bin/sh
case "$*" in
*"compose version --format json") echo '{"version": "v5.5.1"}' ;;
*) exec REAL "$@" ;;
esac"#;

#[test]
#[ignore = "downloads Ansible and Docker"]
fn a_playbook_reports_the_same_changes_as_with_docker_compose() {
    let ansible = conda(&["ansible"]).join("ansible-playbook");
    let machine = Machine::new("ansible");
    let _docker = Dockerd::start(&machine);
    machine.with_box().start_registry();
    let real = tools().join("docker-compose").display().to_string();
    machine
        .file("play.yaml", PLAYBOOK)
        .file("step.yaml", STEP)
        .file(
            "real/docker/cli-plugins/docker-compose",
            &COMPOSE.replace("REAL", &real),
        );
    for side in ["real", "linked"] {
        let web = format!(
            "image: '127.0.0.1:5000/{side}:1', command: sleep 600, init: true, volumes: ['data:/data']"
        );
        let file = format!("services: {{web: {{{web}}}}}\nvolumes: {{data: }}");
        machine.file(&format!("{side}/compose.yaml"), &file);
    }
    let prepare = "chmod +x real/docker/cli-plugins/*
        DOCKER_CONFIG=linked/docker orc docker link --bin-dir commands
        export ORC_DATA_DIR=$PWD/../builder
        for release in 1 2; do
            echo \"RUN echo $release >/release\" >>box/Dockerfile
            orc image build -t 127.0.0.1:5000/box:$release box && orc image push 127.0.0.1:5000/box:$release
        done
        orc engine stop
        for side in real linked; do crane copy 127.0.0.1:5000/box:1 127.0.0.1:5000/$side:1; done";
    machine.with_tools(prepare).ok();

    let play = format!(
        "LC_ALL=C.UTF-8 ANSIBLE_REMOTE_TMP=$PWD/tmp {} -i real,linked play.yaml </dev/null",
        ansible.display()
    );
    machine
        .with_tools(&play)
        .exits(0)
        .never_says("Cannot parse");
    let results = |side: &str| {
        machine
            .shell(&format!("cat {side}/results"))
            .ok()
            .to_owned()
    };
    let real = results("real");
    assert!(
        real.contains("edit: True True") && real.contains("up again: False False"),
        "{real}"
    );
    assert_eq!(results("linked"), real);
    machine.stop_registry();
}
