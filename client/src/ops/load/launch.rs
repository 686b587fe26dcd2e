//! Finds the command and the variables of an image in the scripts with which Apptainer and enroot start it.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

const RUNSCRIPT: &str = "/.singularity.d/runscript";
const SCRIPTS: &str = "/.singularity.d/env/";
/// The scripts that Apptainer adds to each image, for its own features.
const STOCK: [&str; 5] = [
    "01-base.sh",
    "94-appsbase.sh",
    "95-apps.sh",
    "99-base.sh",
    "99-runtimevars.sh",
];
const ENROOT_COMMAND: &str = "/etc/rc";
const ENROOT_VARIABLES: &str = "/etc/environment";
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Returns whether [`config`] reads a file.
pub(super) fn needs(path: &str) -> bool {
    let script = path.strip_prefix(SCRIPTS);
    [RUNSCRIPT, ENROOT_COMMAND, ENROOT_VARIABLES].contains(&path)
        || script.is_some_and(|name| name.ends_with(".sh") && !STOCK.contains(&name))
}

/// Completes the settings of the image that was converted; they are empty if there was none.
pub(super) fn config(
    mut config: Map<String, Value>,
    files: &BTreeMap<&str, String>,
) -> Map<String, Value> {
    let list = |key| {
        config
            .get(key)
            .and_then(|list| serde_json::from_value::<Vec<String>>(list.clone()).ok())
            .unwrap_or_default()
    };
    let (mut entrypoint, mut command) = (list("Entrypoint"), list("Cmd"));
    let mut variables = BTreeMap::from([("PATH".to_owned(), PATH.to_owned())]);
    variables.extend(
        list("Env")
            .iter()
            .filter_map(|line| assignment(line))
            .map(|(name, value)| (name.to_owned(), value.to_owned())),
    );
    match files.get(RUNSCRIPT) {
        // This script only repeats the settings.
        Some(script) if script.contains("OCI_ENTRYPOINT=") && !config.is_empty() => {}
        Some(_) => (entrypoint, command) = (vec![RUNSCRIPT.to_owned()], Vec::new()),
        None => {
            let lines = files
                .get(ENROOT_VARIABLES)
                .into_iter()
                .flat_map(|text| text.lines());
            for (name, value) in lines.filter_map(assignment) {
                let inner = value
                    .strip_prefix('"')
                    .and_then(|value| value.strip_suffix('"'));
                variables.insert(name.to_owned(), inner.unwrap_or(value).to_owned());
            }
            if files.contains_key(ENROOT_COMMAND) {
                entrypoint = vec!["/bin/sh".to_owned(), ENROOT_COMMAND.to_owned()];
            }
        }
    }
    // Variables of the image also reach `exec` and health checks, and a Compose file can replace them. Those of a shell do not.
    let mut sourced = Vec::new();
    for (path, script) in files.iter().filter(|(path, _)| path.starts_with(SCRIPTS)) {
        match evaluate(script, variables.clone()) {
            Some(result) => variables = result,
            None => sourced.push(format!(". '{}'; ", path.replace('\'', r"'\''"))),
        }
    }
    if !sourced.is_empty() {
        entrypoint.splice(
            ..0,
            [
                "/bin/sh",
                "-c",
                &format!("{}exec \"$@\"", sourced.concat()),
                "sh",
            ]
            .map(str::to_owned),
        );
    }
    add_protocols(&mut config);
    let variables = variables
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    config.extend(
        [
            ("Entrypoint", entrypoint),
            ("Cmd", command),
            ("Env", variables),
        ]
        .map(|(key, list)| (key.to_owned(), json!(list))),
    );
    config
}

/// Apptainer drops `/tcp`.
fn add_protocols(config: &mut Map<String, Value>) {
    if let Some(Value::Object(ports)) = config.get_mut("ExposedPorts") {
        let whole = |port: &String| {
            if port.contains('/') {
                port.clone()
            } else {
                format!("{port}/tcp")
            }
        };
        *ports = ports.keys().map(|port| (whole(port), json!({}))).collect();
    }
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

fn assignment(line: &str) -> Option<(&str, &str)> {
    line.split_once('=').filter(|(name, _)| is_name(name))
}

/// Returns the variables after a script, unless it does more than assign them, one in each line.
fn evaluate(
    script: &str,
    mut variables: BTreeMap<String, String>,
) -> Option<BTreeMap<String, String>> {
    for line in script
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        let exported = line.strip_prefix("export ").map(str::trim);
        if exported.is_some_and(|names| names.split_whitespace().all(is_name)) {
            continue;
        }
        let (name, word) = assignment(exported.unwrap_or(line))?;
        let is_quoted = |quote: char| {
            word.starts_with(quote) && word.ends_with(quote) && !word.contains(&format!("={quote}"))
        };
        let is_one_word =
            is_quoted('"') || is_quoted('\'') || !word.contains([' ', '\t', ';', '&', '|', '~']);
        let value = dockerfile::expand_word(word, &variables).filter(|_| is_one_word)?;
        variables.insert(name.to_owned(), value);
    }
    Some(variables)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_assignments_are_evaluated() {
        for (script, expect) in [
            ("#!/bin/sh\n\n  export A=\"${A:-\"x y\"}\"", Some("x y")),
            ("B=b\nexport B\nexport A=/opt/$B:'$B'", Some("/opt/b:$B")),
            ("export A=$(date)", None),
            ("export A=$HOME/lib", None),
            ("export A=\"1\" B=\"2\"", None),
            ("A=1; B=2", None),
            ("A=1\n. /opt/conda/activate", None),
            ("A=\"two\nlines\"", None),
        ] {
            let found = evaluate(script, BTreeMap::new());
            assert_eq!(
                found.as_ref().map(|all| all["A"].as_str()),
                expect,
                "{script}"
            );
        }
    }

    #[test]
    fn the_command_comes_from_the_settings_or_a_script() {
        let converted = json!({"Entrypoint": ["e"], "Cmd": ["c"], "ExposedPorts": {"80": {}}});
        let shell = ". '/.singularity.d/env/90-a.sh'; exec \"$@\"";
        for (given, files, expect) in [
            (
                &converted,
                vec![(RUNSCRIPT, "OCI_ENTRYPOINT='e'")],
                json!([["e"], ["c"], {"80/tcp": {}}]),
            ),
            (
                &converted,
                vec![(RUNSCRIPT, "own")],
                json!([[RUNSCRIPT], [], {"80/tcp": {}}]),
            ),
            (
                &json!({}),
                vec![(RUNSCRIPT, ""), ("/.singularity.d/env/90-a.sh", "umask 0")],
                json!([["/bin/sh", "-c", shell, "sh", RUNSCRIPT], [], null]),
            ),
            (
                &json!({}),
                vec![(ENROOT_COMMAND, "")],
                json!([["/bin/sh", "/etc/rc"], [], null]),
            ),
            (&json!({}), vec![], json!([[], [], null])),
        ] {
            let files = files
                .into_iter()
                .map(|(path, text)| (path, text.to_owned()))
                .collect();
            let found = json!(config(given.as_object().unwrap().clone(), &files));
            assert_eq!(
                json!([found["Entrypoint"], found["Cmd"], found["ExposedPorts"]]),
                expect
            );
        }
    }
}
