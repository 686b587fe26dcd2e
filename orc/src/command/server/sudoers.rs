//! Lets an SSH user whose `sudo` needs a password reach the engine without one.

use client::failure::Outcome;

use super::host::Host;

/// Sets `$rule`. The arguments of each script are the program and the ID of the user.
const RULE: &str = r##"connect="$1 engine connect"
rule="#$2 ALL=(root) NOPASSWD: $connect, $connect --read-only, $connect --as *, $connect --data-dir *"
umask 337"##;

/// The last matching rule counts, and `sudo` reads these files in the order of their names.
const ADD_FILE: &str = r#"file=/etc/sudoers.d/zzz-orc-$2
[ -d /etc/sudoers.d ] || mkdir -m 750 /etc/sudoers.d
echo "$rule" >"$file.new"
visudo -c -q -f "$file.new" || { rm "$file.new"; exit 1; }
mv "$file.new" "$file"
rm -f "/etc/sudoers.d/orc-$2""#;

/// For a main file that has a rule for the user behind those files, or does not include them.
const APPEND: &str = r#"rm -f "/etc/sudoers.d/zzz-orc-$2"
[ "$(tail -n 1 /etc/sudoers)" != "$rule" ] || exit 0
{ cat /etc/sudoers; printf '\n%s\n%s\n' '# Added by `orc server setup`.' "$rule"; } >/etc/sudoers.orc-new
visudo -c -q -f /etc/sudoers.orc-new || { rm /etc/sudoers.orc-new; exit 1; }
mv /etc/sudoers.orc-new /etc/sudoers"#;

/// Adds the rule at the first place where it takes effect.
pub(super) fn add_rule(host: &Host) -> Outcome {
    let add = |script: &str| {
        let arguments = [host.program(), host.fact("uid")];
        host.run_as_root(&format!("{RULE}\n{script}"), &arguments)
    };
    add(ADD_FILE)?;
    if host.try_rule().is_ok() {
        return Ok(());
    }
    add(APPEND)?;
    host.try_rule().map_err(|failure| {
        failure
            .while_doing("the rule at the end of `/etc/sudoers` has no effect")
            .hint("if a directory service provides the rules, add it there; or log in as root")
    })
}
