//! Derives the settings of the agent's parts from its own configuration.

use crate::{AgentConfig, machine};

pub(crate) fn machine_of(config: AgentConfig) -> machine::Machine {
    machine::Machine {
        labels: config.labels,
        own_bridges: overlay_net::bridge_prefix(&config.engine_id),
        member: config.member,
    }
}

pub(crate) fn net_config(config: &AgentConfig) -> overlay_net::NetConfig {
    overlay_net::NetConfig {
        run_dir: config.run_dir.clone(),
        engine_id: config.engine_id.clone(),
        is_relayed: !config.abilities.is_root(),
        is_translated: config.member.iter().any(|member| member.is_translated),
        key: config
            .member
            .as_ref()
            .map(|member| member.wireguard.clone()),
    }
}

pub(crate) fn credentials(config: &AgentConfig) -> images::Credentials {
    images::Credentials {
        docker_config: config.docker_config.clone(),
        podman_logins: config.podman_logins.clone(),
        docker_certs: config.docker_certs.clone(),
        docker_daemon: config.docker_daemon.clone(),
        node_name: config
            .member
            .as_ref()
            .map(|member| match member.name.as_str() {
                "" => rustix::system::uname()
                    .nodename()
                    .to_string_lossy()
                    .into_owned(),
                name => name.to_owned(),
            }),
        ..Default::default()
    }
}

pub(crate) fn runtime_config(config: &AgentConfig) -> runtime::RuntimeConfig {
    runtime::RuntimeConfig {
        data_dir: config.data_dir.clone(),
        run_dir: config.run_dir.clone(),
        engine_id: config.engine_id.clone(),
        oci_runtime: config.oci_runtime.clone(),
        has_user_namespaces: config.has_user_namespaces,
        program: config.program.clone(),
        abilities: config.abilities.clone(),
    }
}
