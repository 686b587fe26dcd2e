//! Machines without orc, which a laptop reaches through the real `ssh` and `sudo`.

use super::{Cluster, Machine, Outcome};

/// It needs quoting in a shell.
const PASSWORD: &str = "it's $ecret";

/// Gives a machine its own directories for programs and data, a stand-in that prevents the download of restic, and the user `deploy`, whose `sudo` needs a password.
const PREPARE: &str = r#"set -e
mkdir -m 755 bin lib /run/sshd
mount --bind bin /usr/local/bin
printf '#!/bin/sh\necho restic 0.19.1\n' >bin/restic; chmod +x bin/restic

mount --bind lib /var/lib
ln -s "$PWD/lib/orc" "$ORC_DATA_DIR"
mount -t tmpfs -o mode=755 none /home
echo "127.0.0.1 localhost $(uname -n)" >/etc/hosts
id sshd || useradd --system sshd
useradd --create-home --no-log-init --shell /bin/bash deploy
chpasswd <password
install -D -o deploy -m 600 key.pub /home/deploy/.ssh/authorized_keys
rm -f /etc/sudoers.d/*
printf '%s\n' 'Defaults env_keep=SSH_CLIENT' 'root ALL=(ALL) ALL' 'deploy ALL=(ALL) ALL' '@includedir /etc/sudoers.d' >/etc/sudoers
ssh-keygen -q -t ed25519 -N '' -f host_key
[ -x /usr/sbin/sshd ] && package= || export LD_LIBRARY_PATH=$(echo "$package"/usr/lib/*-linux-*)
"$package/usr/sbin/sshd" -f /dev/null -h "$PWD/host_key" -E "$PWD/ssh.log""#;

pub(crate) struct Servers {
    pub(crate) laptop: Machine,
    pub(crate) cluster: Cluster,
    pub(crate) count: usize,
}

impl Servers {
    /// Creates the servers `n1`, `n2` and so on.
    pub(crate) fn new(name: &str, count: usize) -> Self {
        skip::unless_installed(&["ssh", "sudo"]);
        let mut cluster = Cluster::machines(name, count + 1);
        let laptop = cluster.take_last();
        laptop.install(Some(super::client().as_ref()));
        laptop
            .shell("mkdir served && ssh-keygen -q -t ed25519 -N '' -f key")
            .ok();
        super::git::download_sshd(&laptop);
        let key = laptop.shell("cat key.pub").stdout;
        let work = laptop.work().display().to_string();
        let mut config = format!(
            "StrictHostKeyChecking no\nUserKnownHostsFile /dev/null\nLogLevel error\nIdentityFile {work}/key\n"
        );
        for number in 1..=count {
            let server = cluster.on(number);
            server.own_etc("true");
            server
                .file("key.pub", &key)
                .file("password", &format!("deploy:{PASSWORD}\n"));
            server
                .shell(&format!(
                    "package={}/sshd\n{PREPARE}",
                    env!("CARGO_TARGET_TMPDIR")
                ))
                .ok();
            config += &format!("Host n{number}\n HostName 10.0.0.1{number}\n");
        }
        laptop
            .file("password", &format!("{PASSWORD}\n"))
            .file("ssh_config", &config);
        laptop
            .shell("mount --bind ssh_config /etc/ssh/ssh_config")
            .ok();
        Self {
            laptop,
            cluster,
            count,
        }
    }

    /// Returns the shell command that runs `orc server` on the laptop, with the password on its standard input.
    pub(crate) fn command(&self, line: &str) -> String {
        // A client without an engine cannot upload itself.
        let binary = match super::client() != super::program()
            && !line.contains("--binary")
            && !line.starts_with("remove")
        {
            true => format!("--binary {}", super::program()),
            false => String::new(),
        };
        format!(
            "exec {} server {line} {binary} <password",
            self.laptop.orc_path()
        )
    }

    pub(crate) fn run(&self, line: &str) -> Outcome {
        self.laptop.shell(&self.command(line))
    }

    /// Runs `orc` on the laptop, with the context `prod`.
    pub(crate) fn on_prod(&self, line: &str) -> Outcome {
        self.laptop.run(&format!("--context prod {line}"))
    }

    /// Returns the names of a server's programs, including hidden ones, and of the files that were uploaded to it.
    pub(crate) fn files(&self, number: usize) -> String {
        let list = "ls -A /usr/local/bin | grep -vx restic; ls -A /home/deploy | grep orc";
        self.cluster.on(number).shell(list).stdout.trim().to_owned()
    }
}
