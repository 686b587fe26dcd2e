//! Translates the keys of format 1. Each is named with its whole path, because users' own keys may look the same.

use serde_json::Value;

/// Paths of old keys, each with the new name. `*` stands for all members.
type Names = &'static [(&'static str, &'static str)];

const SPEC: Names = &[
    ("one_off/of", "service"),
    ("one_off/fleeting", "auto_remove"),
];
const STATE: Names = &[
    ("stacks/*/services/*/forced", "force_update"),
    ("stacks/*/services/*/volumes_renewed", "volume_renewals"),
    ("stacks/*/services/*/how", "stop_options"),
    ("stacks/*/services/*/update/other", "previous_spec"),
    ("tasks/*/restart_how", "restart_options"),
    ("tasks/*/forced", "force_update"),
    ("tasks/*/volumes_renewed", "volume_renewals"),
    ("tasks/*/settled_at", "ready_at"),
    ("tasks/*/status/rests", "stopped_generation"),
];
const CHANGE: Names = &[
    ("put_stack/named", "declared_services"),
    ("put_stack/how", "stop_options"),
    ("put_stack", "apply_stack"),
    ("remove_stack/how", "stop_options"),
    ("put_one_off", "create_one_off"),
    ("set_run/action/restart_alone", "restart_no_deps"),
    ("report/statuses/*/*/rests", "stopped_generation"),
    ("update/step/fail/why", "reason"),
];
const CONTAINER: Names = &[
    ("began", "start_ticks"),
    ("joined/*/first/began", "start_ticks"),
    ("joined/*/first", "main_process"),
    ("config/mounts_of", "volumes_from"),
    ("config/log/off", "disabled"),
    ("config/log/of", "append_to"),
];
const ORIGIN: Names = &[
    ("volumes_renewed", "volume_renewals"),
    ("check/how/knock", "probe"),
    ("check/how", "kind"),
];

pub(super) fn state(state: &mut Value) {
    rename(state, "", STATE);
    rename(state, "stacks/*/services/*/spec/", SPEC);
    rename(state, "tasks/*/spec/", SPEC);
}

pub(super) fn change(change: &mut Value) {
    rename(change, "kind/", CHANGE);
    rename(change, "kind/create_one_off/spec/", SPEC);
}

/// Translates `config.json`, `bundle.json` or `shim.json`. The old keys stay, for the shims that still run.
pub(super) fn container_file(file: &mut Value) {
    for (path, new) in CONTAINER {
        add_key(file, path, new, true);
    }
    if let Some(Value::String(label)) = file.pointer_mut("/config/labels/dev.orc.origin")
        && let Ok(mut origin) = serde_json::from_str(label)
    {
        rename(&mut origin, "", ORIGIN);
        *label = origin.to_string();
    }
}

fn rename(value: &mut Value, prefix: &str, names: Names) {
    for (path, new) in names {
        add_key(value, &format!("{prefix}{path}"), new, false);
    }
}

fn add_key(value: &mut Value, path: &str, new: &str, keeps_old: bool) {
    let descend = |rest| move |inner: &mut Value| add_key(inner, rest, new, keeps_old);
    match (path.split_once('/'), value) {
        (Some(("*", rest)), Value::Array(items)) => items.iter_mut().for_each(descend(rest)),
        (Some(("*", rest)), Value::Object(map)) => map.values_mut().for_each(descend(rest)),
        (Some((key, rest)), value) => value.get_mut(key).into_iter().for_each(descend(rest)),
        (None, Value::Object(map)) => {
            let old = if keeps_old {
                map.get(path).cloned()
            } else {
                map.remove(path)
            };
            map.extend(old.map(|old| (new.to_owned(), old)));
        }
        (None, _) => {}
    }
}
