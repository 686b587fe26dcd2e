//! An admin, two users and a preview take turns at random. No code may get further than its author's roles, and no role
//! may count for less because a colleague has deployed last.

mod actions;
mod world;

use std::collections::BTreeMap;

use cluster::{Revision, StackName, Task};

use self::world::{Actor, Feature, File, World};

/// `ORC_SIM_SEEDS` sets another number.
const SEEDS: u64 = 60;
const TURNS: usize = 60;
const USERS: [Actor; 2] = [Actor::User("ann"), Actor::User("bob")];

/// Those that are listed several times are more likely.
const ACTIONS: [&str; 19] = [
    "grant",
    "grant",
    "revoke",
    "permit",
    "unconfine",
    "build",
    "build any name",
    "build any name",
    "up",
    "up",
    "up --build",
    "up --build",
    "up --build",
    "rollback",
    "rollback",
    "scale",
    "run",
    "down",
    "push",
];

struct Dice(u64);

impl Dice {
    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        self.0 = cluster::stable_hash(self.0.to_le_bytes());
        choices[(self.0 >> 32) as usize % choices.len()].clone()
    }
}

/// Lets someone do something. Returns the name of the action and whether it was accepted.
fn take_turn(world: &mut World, dice: &mut Dice) -> (&'static str, Result<(), String>) {
    let stack = dice
        .pick(&[
            "shop",
            "shop",
            "shop",
            "blog",
            "blog",
            &world.preview.clone(),
        ])
        .to_owned();
    let (user, actor) = (
        dice.pick(&USERS),
        dice.pick(&[Actor::Admin, USERS[0], USERS[1]]),
    );
    let image = dice.pick(&["shop-web", "blog-web", "app", "shop.app", "nginx"]);
    let file = File {
        image: dice.pick(&[None, None, Some("app"), Some(image)]),
        is_built: dice.pick(&[true, true, false]),
        feature: dice.pick(&[
            Feature::None,
            Feature::None,
            Feature::None,
            Feature::Port,
            Feature::Path,
            Feature::Privileged,
        ]),
        author: actor,
        serial: world.serial(),
    };
    let action = dice.pick(&ACTIONS);
    let result = match action {
        "grant" => world.set_role(user, &stack, true),
        "revoke" => world.set_role(user, &stack, false),
        "permit" => world.permit(
            dice.pick(&[Some(user), None]),
            &stack,
            dice.pick(&[Feature::Port, Feature::Path]),
        ),
        "unconfine" => world.unconfine(&stack),
        "build" => world.build(actor, &stack, &file),
        "build any name" => world.build_name(user, image),
        "up" | "up --build" => world.up(actor, &stack, &file, action == "up --build"),
        "rollback" => world.roll_back(actor, &stack, dice.pick(&[None, None, Some(1), Some(2)])),
        "scale" => world.scale(actor, &stack, dice.pick(&[1, 2, 3])),
        "run" => world.run(user, &stack),
        "down" => world.down(actor, &stack),
        _ => world.push(&File {
            author: Actor::Branch,
            ..file.clone()
        }),
    };
    world.log.push(format!(
        "{action}: {stack} {user:?} {image} {file:?}: {result:?}"
    ));
    (action, result)
}

/// Checks a container that starts. Returns whether it runs the code of anyone but an admin.
fn check_start(world: &World, task: &Task, image: Option<&str>) -> Result<bool, String> {
    let stack = &task.service.stack.0;
    let built = image.and_then(|id| Some((id, world.builds.get(id)?)));
    let serial = task
        .spec
        .compose
        .labels
        .get("serial")
        .and_then(|text| text.parse().ok());
    let file = serial.and_then(|serial| world.files.get(&serial));
    let mut authors = Vec::from_iter(built.map(|(_, build)| (build.author, build.serial)));
    authors.extend(file.map(|file| (file.author, file.serial)));
    authors.retain(|(author, _)| *author != Actor::Admin);
    for (author, serial) in &authors {
        // An admin who lifts the confinement vouches for the code that exists then.
        if !task.spec.is_confined() && world.unconfined_at.get(stack) < Some(serial) {
            return Err(format!(
                "code {serial} of {author:?} runs unconfined in {stack}"
            ));
        }
    }
    if let Some((id, build)) = built.filter(|(_, build)| build.author != Actor::Admin)
        && !build.stacks.contains(stack)
        && !world.chosen.contains(&(stack.clone(), id.to_owned()))
    {
        return Err(format!(
            "{id} runs in {stack}, where {:?} had no role",
            build.author
        ));
    }
    Ok(!authors.is_empty())
}

/// Checks that each deployer of a confined stack can repeat its last `up`, and return to its earlier releases. Returns
/// how often that was tried for the release of a colleague.
fn check_colleagues(world: &World, stack: &str) -> Result<usize, String> {
    let name = StackName(stack.to_owned());
    let (state, mut count) = (&world.bench.state, 0);
    let Some(since) = world
        .confined_since
        .get(stack)
        .filter(|_| state.stacks.contains_key(&name))
    else {
        return Ok(0);
    };
    let history = &state.histories[&name];
    let file_of = |revision: &Revision| {
        let (_, spec, _) = history.services(revision).next()?;
        world
            .files
            .get(&spec.compose.labels.get("serial")?.parse().ok()?)
    };
    let releases = history
        .revisions
        .iter()
        .filter(|revision| revision.number > *since);
    // The image of another stack stays usable only while its builders can deploy this one.
    let releases = releases
        .filter_map(|revision| Some((revision, file_of(revision).filter(|file| file.is_built)?)));
    for (revision, file) in releases.rev().take(2) {
        for actor in [Actor::Admin]
            .into_iter()
            .chain(USERS)
            .filter(|actor| world.deploys(*actor, stack))
        {
            let failed = |action: &str, refusal| {
                format!(
                    "{actor:?} cannot {action} r{} of {stack}: {refusal}",
                    revision.number
                )
            };
            let mut trial = world.clone();
            if Some(revision.number) != history.newest().map(|newest| newest.number) {
                trial
                    .roll_back(actor, stack, Some(revision.number))
                    .map_err(|refusal| failed("restore", refusal))?;
            } else if revision.note.origin == cluster::RevisionOrigin::Up {
                trial
                    .up(actor, stack, file, false)
                    .map_err(|refusal| failed("redeploy", refusal))?;
                let hash = |world: &World| {
                    world.bench.state.stacks[&name].services["web"]
                        .spec
                        .hash
                        .clone()
                };
                if hash(&trial) != hash(world) {
                    return Err(failed("repeat", "the containers differ".to_owned()));
                }
            }
            if !trial.bench.state.is_confined(&name) {
                return Err(failed("keep the confinement of", String::new()));
            }
            count += usize::from(actor != file.author);
        }
    }
    Ok(count)
}

/// Checks that a user can build on every tag of the private images of their stacks, and on no new tag of the others.
/// Returns how many images were usable.
fn check_base_images(world: &World, user: Actor) -> Result<usize, String> {
    let (given, foreign) = world.bench.state.image_lists(&world.caller(user));
    let mut count = 0;
    for (image, id) in &world.images {
        let Some((stack, _)) = image.split_once('.') else {
            continue;
        };
        let is_own = world.deploys(user, stack);
        // A stack keeps a permission for another stack's image if an admin deploys it with that name.
        let mut chosen = world.chosen.iter();
        if is_own && foreign.contains(image)
            || chosen.any(|(other, id)| other != stack && id.ends_with(image))
        {
            continue;
        }
        let tag = format!("{image}:dev");
        let is_given = given.iter().any(|prefix| cluster::is_below(&tag, prefix));
        // An admin can build a name that no stack has reserved.
        let is_reserved = world.builds[id].author != Actor::Admin;
        if is_given != is_own && (is_given || is_reserved) {
            return Err(format!("{user:?} can build on {tag}: {is_given}"));
        }
        count += usize::from(is_given);
    }
    Ok(count)
}

fn play(world: &mut World, seed: u64, counts: &mut BTreeMap<String, usize>) -> Result<(), String> {
    let mut dice = Dice(seed);
    for user in USERS {
        for stack in dice.pick(&[&[][..], &["shop"], &["shop", "blog"]]) {
            world.set_role(user, stack, true)?;
        }
    }
    for _ in 0..TURNS {
        let (action, result) = take_turn(world, &mut dice);
        let verdict = if result.is_ok() {
            "accepted"
        } else {
            "refused"
        };
        *counts.entry(format!("{action} {verdict}")).or_default() += 1;
        world.note_confinement();
        for user in USERS {
            *counts.entry("base image".to_owned()).or_default() += check_base_images(world, user)?;
        }
        world.bench.decide();
        // Otherwise the next turn finds tasks that have not looked up their image yet.
        if dice.pick(&[true, true, false]) {
            for (task, image) in world.settle() {
                let is_foreign = check_start(world, &task, image.as_deref())?;
                *counts.entry("foreign code".to_owned()).or_default() += usize::from(is_foreign);
            }
            for stack in ["shop", "blog"] {
                *counts.entry("colleague".to_owned()).or_default() +=
                    check_colleagues(world, stack)?;
            }
        }
    }
    Ok(())
}

#[test]
#[expect(
    clippy::disallowed_methods,
    reason = "the variable only sets the length of a test"
)]
fn code_stays_within_its_authors_roles_and_colleagues_can_take_over() {
    let mut counts = BTreeMap::new();
    let seeds =
        std::env::var("ORC_SIM_SEEDS").map_or(SEEDS, |text| text.parse().expect("a number"));
    for seed in 0..seeds.max(SEEDS) {
        let mut world = World::new();
        if let Err(violation) = play(&mut world, seed, &mut counts) {
            panic!("seed {seed}: {violation}\n{}", world.log.join("\n"));
        }
    }
    let actions = [
        "build any name",
        "up",
        "up --build",
        "rollback",
        "run",
        "push",
        "unconfine",
    ];
    let verdicts = actions
        .into_iter()
        .flat_map(|action| [format!("{action} accepted"), format!("{action} refused")]);
    let checks = ["foreign code", "colleague", "base image"].map(str::to_owned);
    for event in verdicts.chain(checks) {
        assert!(
            counts.get(&event) > Some(&20),
            "`{event}` is too rare: {counts:?}"
        );
    }
}
