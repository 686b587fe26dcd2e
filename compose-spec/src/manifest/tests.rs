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

fn read_all(text: &str) -> Result<(Manifest, Shared, PreviewRules), String> {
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
            let span = errors[0].span.unwrap();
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
