//! Valid manifests, and the locations of mistakes.

use super::*;
use crate::MemoryFiles;

const PATHS: [&str; 5] = [
    "/r/apps/blog/compose.yaml",
    "/r/apps/db/docker-compose.yml",
    "/r/apps/.old/compose.yaml",
    "/r/apps/notes/README",
    "/r/prod/db/compose.yaml",
];

fn read(text: &str) -> Result<Manifest, String> {
    Ok(read_all(text)?.0)
}

fn read_all(text: impl Into<Vec<u8>>) -> Result<(Manifest, Shared, PreviewRules), String> {
    let mut files = MemoryFiles::new();
    PATHS.iter().for_each(|path| files.insert(path, ""));
    files.insert("/r/prod/orc.yaml", text);
    let children = |directory: &Path| {
        let below = PATHS.iter().filter_map(|path| {
            Path::new(path)
                .strip_prefix(directory)
                .ok()?
                .iter()
                .next()?
                .to_str()
        });
        below
            .collect::<BTreeSet<_>>()
            .into_iter()
            .map(str::to_owned)
            .collect()
    };
    let repository = Repository {
        files: &files,
        root: Path::new("/r"),
        children: &children,
    };
    repository
        .read(
            Path::new("/r/prod"),
            &|name, _| name.to_owned(),
            &mut Sources::default(),
        )
        .map_err(|errors| {
            let Some(span) = errors[0].span else {
                return errors[0].message.clone();
            };
            format!("{}:{}: {}", span.line, span.column, errors[0].message)
        })
}

#[test]
fn stacks_are_listed_or_discovered() {
    let check = |text: &str, expect: &str| {
        let stacks = read(text).unwrap().stacks;
        let paths: Vec<_> = stacks
            .iter()
            .map(|(name, stack)| format!("{name}={}", stack.path.display()))
            .collect();
        assert_eq!(paths.join(" "), expect, "{text}");
    };
    check("", "");
    check("stacks:\n  db:\n", "db=prod/db");
    check("stacks: {news: {path: ../apps/blog}}", "news=apps/blog");
    check("discover: ../apps/*", "blog=apps/blog db=apps/db");
    check("discover: ../*/b*o*", "blog=apps/blog");
    check("discover: '*'", "db=prod/db");
    check(
        "discover: ../apps/*\nstacks: {blog: {timeout: 1s}, db: {path: db}}",
        "blog=apps/blog db=prod/db",
    );
}

#[test]
fn own_keys_take_precedence_over_defaults() {
    let text = "discover: ../apps/*
defaults: {timeout: 2m, env: {A: 1, B: 2}, depends_on: [db], profiles: [a]}
stacks: {blog: {env: {B: own}, profiles: [], failure_action: keep, allow_manual: [stop]}}";
    let stacks = read(text).unwrap().stacks;
    let blog = StackEntry {
        env: [("A".into(), "1".into()), ("B".into(), "own".into())].into(),
        depends_on: ["db".into()].into(),
        timeout: Duration::from_secs(120),
        rolls_back: false,
        allow_manual: [ManualCommand::Stop].into(),
        ..StackEntry::new("apps/blog".into())
    };
    assert_eq!(stacks["blog"], blog);
    assert!(stacks["db"].depends_on.is_empty() && stacks["db"].profiles == ["a"]);
}

#[test]
fn previews_get_the_files_of_their_stack_but_not_its_variables() {
    let text = "discover: ../apps/*
defaults: {env: {DB: prod}, env_files: [prod.env], profiles: [a], previews: {branches: ['*', '!bot/*'], env: {A: 1}}}
stacks: {blog: {depends_on: [db]}, db: {previews: {branches: []}}}";
    let rules = read_all(text).unwrap().2;
    let entry = StackEntry {
        env: [("A".into(), "1".into())].into(),
        profiles: vec!["a".into()],
        ..StackEntry::new("apps/blog".into())
    };
    let rule = PreviewRule::new(vec!["*".into(), "!bot/*".into()], entry);
    assert_eq!(
        ["a", "a/b/c", "bot/a/b"].map(|branch| rule.matches(branch)),
        [true, true, false]
    );
    assert_eq!(rules, [("blog".into(), rule)].into());
}

/// Returns words that YAML reads as numbers, booleans or dates, and seeded ones that it may.
fn unquoted_words() -> Vec<String> {
    let known = "1.10 010 0x1F 0o17 0b11 1e3 1234e56 1_000 +1 -0 1. .5 .inf .NaN 089 True FALSE true no 7 \
                 99999999999999999999 2024-01-02 2024-1-2";
    let mut words = Vec::from_iter(known.split(' ').map(str::to_owned));
    let mut state = 1_u64;
    let mut pick = |letters: &str| {
        state = state.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
        char::from(letters.as_bytes()[(state >> 33) as usize % letters.len()])
    };
    for length in (0..6).cycle().take(300) {
        let mut word = String::from(pick("0019"));
        word.extend((0..length).map(|_| pick("000179._exE-")));
        words.push(word);
    }
    words
}

#[test]
fn a_value_that_is_used_as_text_means_the_same_without_quotes() {
    let template = "x-word: &word WORD
x-base: &base {MERGED: WORD, *word : key}
defaults: {env: {<<: *base, ALIAS: *word}, profiles: [WORD], files: [WORD], env_files: [WORD]}
stacks:
  db:
    env:
      TAG: WORD
    previews: {branches: [WORD], env: {WORD: WORD}, env_files: [*word], override_file: WORD}
networks: {lan: {labels: {WORD: WORD}, internal: True}}
volumes: {files: {labels: {a: *word}, driver_opts: {size: OPTION}}}
prune: True
";
    for word in unquoted_words() {
        let read_with = |value: &str| {
            // The Compose specification allows no boolean as a driver option.
            let is_boolean = word.to_lowercase().parse::<bool>().is_ok();
            let text = template.replace("OPTION", if is_boolean { "1" } else { value });
            let (manifest, mut shared, previews) = read_all(text.replace("WORD", value)).unwrap();
            let network = shared.networks.remove("lan").unwrap().0;
            let volume = shared.volumes.remove("files").unwrap().0;
            (manifest, network, volume, previews)
        };
        let found = read_with(&word);
        assert_eq!(found, read_with(&format!("'{word}'")), "{word}");
        let env = &found.0.stacks["db"].env;
        assert_eq!([&env["TAG"], &env["ALIAS"], &env["MERGED"]], [&word; 3]);
        assert!(found.0.prune && env[&word] == "key");
    }
}

#[test]
fn stack_names_and_paths_keep_their_written_text() {
    let text = "stacks: {010: {path: db}, 2024-01-02: {path: db, depends_on: [010]}}";
    let stacks = read(text).unwrap().stacks;
    assert_eq!(stacks["2024-01-02"].depends_on, ["010".into()].into());
    for text in ["stacks: {db: {path: 1.10}}", "discover: 1.10/*"] {
        let error = read(text).unwrap_err();
        assert!(
            error.ends_with("directory `1.10` does not exist"),
            "{error}"
        );
    }
}

#[test]
fn the_file_may_be_in_utf_16_but_has_no_invalid_bytes() {
    let text = "defaults: {env: {A: é}}\nstacks: {db: }";
    let marked = format!("\u{feff}{text}");
    let wide = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
    for bytes in [marked.into_bytes(), wide] {
        assert_eq!(read_all(bytes).unwrap().0, read(text).unwrap());
    }
    let error = read_all(b"\ndefaults: {env: {A: \xe9}}").unwrap_err();
    assert_eq!(error, "cannot read `orc.yaml`: line 2 is not valid UTF-8");
}

#[test]
fn mistakes_in_previews_have_a_location() {
    for (rule, expect) in [
        ("{max: 1}", "1:22: `previews` needs `branches`"),
        (
            "{branches: 'v[0-9]'}",
            "1:33: `v[0-9]` is not a pattern for branch names",
        ),
        (
            "{branches: a, max: 0}",
            "1:41: `max` must be a number from 1 to 100",
        ),
        (
            "{branches: a, expire: 7}",
            "1:44: `expire` must be a time such as `90s` or `5m`",
        ),
        (
            "{branches: a, volumes: true}",
            "1:45: `volumes` must be `keep` or `delete`",
        ),
        (
            "{branches: a, env: {A: $ORC_PREVIEW}}",
            "1:45: write the variable as `${ORC_PREVIEW}` here",
        ),
        ("{branches: a, path: b}", "1:36: unknown key `path`"),
    ] {
        assert_eq!(
            read(&format!("defaults: {{previews: {rule}}}")).unwrap_err(),
            expect
        );
    }
}

#[test]
fn mistakes_have_a_location() {
    let check = |text: &str, expect: &str| assert_eq!(read(text).unwrap_err(), expect);
    check("prnue: true", "1:1: unknown key `prnue`");
    check("prune: 1", "1:8: `prune` must be `true` or `false`");
    check("defaults: {path: db}", "1:12: unknown key `path`");
    check(
        "defaults: {timeout: 5}",
        "1:21: `timeout` must be a time such as `90s` or `5m`",
    );
    check(
        "defaults: {allow_manual: [up]}",
        "1:27: `allow_manual` must be `scale` or `stop`",
    );
    check("stacks: [db]", "1:9: `stacks` must be a mapping");
    check("stacks:\n  web:\n", "2:3: directory `web` does not exist");
    check(
        "stacks: {DB: {path: db}}",
        "1:10: `DB` is not a valid stack name",
    );
    check(
        "stacks: {db: {path: ../..}}",
        "1:21: `../..` is outside the repository",
    );
    check(
        "stacks: {db: {depends_on: [x]}}",
        "1:28: stack `db` depends on `x`, which is not defined",
    );
    check(
        "stacks: {db: {depends_on: [db]}}",
        "1:28: stack `db` depends on itself",
    );
    check(
        "stacks: {a: {path: db, depends_on: [db]}, db: {depends_on: [a]}}",
        "1:36: dependency cycle: a -> db -> a",
    );
    check("discover: aps/*", "1:11: directory `aps` does not exist");
    check(
        "discover: ../*/*",
        "1:11: `prod/db` is a second stack named `db`",
    );
}

#[test]
fn fuzz_manifests_name_no_path_outside_of_the_repository() {
    let samples = [
        "stacks:\n  db:\n  news: {path: ../apps/blog, files: [compose.yaml], depends_on: [db], profiles: [a]}\n",
        "discover: ../apps/*\nnetworks: {proxy: {}}\nvolumes: {shared: {name: a}}\n",
        "stacks: {db: {previews: {branches: ['a/*', '!b'], max: 3, expire: 7d, env: {A: b}, volumes: delete}}}\n",
    ];
    crate::fuzz::text(&samples, |text| {
        for stack in read(text)
            .iter()
            .flat_map(|manifest| manifest.stacks.values())
        {
            assert!(stack.path.is_relative() && stack.path.iter().all(|part| part != ".."));
        }
    });
}
