//! The commands, with the steps that the client and the API take for them.

use cluster::access::{Action, Admitted, Role, StackChange, StackQuery, Target, User};
use cluster::{
    ApplyStack, ChangeKind, Definition, OneOff, RevisionNote, RevisionOrigin, ServiceKey,
    ServiceSpec, SourceAction, StackName, Suspension,
};

use super::world::{Actor, Feature, File, World, port_of, refused};

type Done = Result<(), String>;

fn name(stack: &str) -> StackName {
    StackName(stack.to_owned())
}

impl World {
    fn change_access(&mut self, action: Action) -> Done {
        self.change(ChangeKind::Access(Box::new(action)))
    }

    fn authorize(&self, actor: Actor, stack: &str) -> Done {
        let authorized = self.bench.state.authorize(
            &self.caller(actor),
            Role::Deploy,
            &Target::Stack(name(stack)),
        );
        authorized.map_err(refused)
    }

    pub(super) fn set_role(&mut self, user: Actor, stack: &str, is_given: bool) -> Done {
        let user = self.caller(user).name;
        let rights = User {
            roles: [(stack.to_owned(), Role::Deploy)].into(),
            ..User::default()
        };
        self.change_access(match is_given {
            true => Action::Grant { user, rights },
            false => Action::Revoke {
                user,
                rights: Some(rights),
            },
        })
    }

    /// Gives the permission for a feature to a user, or else to the stack.
    pub(super) fn permit(&mut self, user: Option<Actor>, stack: &str, feature: Feature) -> Done {
        let text = match feature {
            Feature::Port => format!("port:{}", port_of(stack)),
            _ => "path:/srv/media".to_owned(),
        };
        let permits = [text.parse().unwrap()].into();
        self.change_access(match user {
            Some(user) => Action::Grant {
                user: self.caller(user).name,
                rights: User {
                    permits,
                    ..User::default()
                },
            },
            None => Action::Stack {
                stack: name(stack),
                change: StackChange::Grant(permits),
            },
        })
    }

    pub(super) fn unconfine(&mut self, stack: &str) -> Done {
        self.change_access(Action::Stack {
            stack: name(stack),
            change: StackChange::Unconfine,
        })?;
        self.unconfined_at.insert(stack.to_owned(), self.serial());
        Ok(())
    }

    /// Returns the name under which a stack runs the image of a file.
    fn prepare(
        &mut self,
        actor: Actor,
        stack: &str,
        file: &File,
        always_builds: bool,
    ) -> Result<String, String> {
        self.authorize(actor, stack)?;
        let (image, mut query) = (file.image_name(stack), StackQuery::default());
        (query.stack, query.always_builds) = (stack.to_owned(), always_builds);
        query.is_confinable = matches!(file.feature, Feature::None | Feature::Port);
        query.images.extend(file.is_built.then(|| image.clone()));
        let (mut settings, reservation) =
            self.bench.state.stack_settings(&self.caller(actor), &query);
        reservation
            .into_iter()
            .try_for_each(|action| self.change_access(action))?;
        Ok(settings.private_names.remove(&image).unwrap_or(image))
    }

    pub(super) fn build(&mut self, actor: Actor, stack: &str, file: &File) -> Done {
        let image = self.prepare(
            actor,
            stack,
            &File {
                is_built: true,
                ..file.clone()
            },
            true,
        )?;
        self.build_name(actor, &image)
    }

    pub(super) fn build_name(&mut self, actor: Actor, image: &str) -> Done {
        let (state, caller) = (&self.bench.state, self.caller(actor));
        caller.require(Role::Deploy, None).map_err(refused)?;
        let changes = state.admit_build(&caller, image).map_err(refused)?;
        changes
            .into_iter()
            .try_for_each(|action| self.change_access(action))?;
        self.store_image(actor, image);
        Ok(())
    }

    pub(super) fn up(
        &mut self,
        actor: Actor,
        stack: &str,
        file: &File,
        always_builds: bool,
    ) -> Done {
        let image = self.prepare(actor, stack, file, always_builds)?;
        if file.is_built && (always_builds || !self.images.contains_key(&image)) {
            self.build_name(actor, &image)?;
        }
        let mut request = file.request(stack, &image);
        let tasks = self
            .bench
            .state
            .tasks_of(&ServiceKey::new(&name(stack), "web"));
        let running =
            Vec::from_iter(tasks.filter_map(|task| Some(task.container()?.image.clone())));
        if self
            .images
            .get(&image)
            .is_some_and(|id| running.iter().any(|old| old != id))
        {
            request.force_recreate.insert("web".to_owned());
        }
        self.files.insert(file.serial, file.clone());
        self.deploy(actor, request)?;
        let chosen = self.images.get(&image).filter(|_| !file.is_built);
        self.chosen
            .extend(chosen.map(|id| (stack.to_owned(), id.clone())));
        Ok(())
    }

    /// Restores a revision, by default the one that `orc rollback` chooses.
    pub(super) fn roll_back(&mut self, actor: Actor, stack: &str, number: Option<u64>) -> Done {
        let history = self
            .bench
            .state
            .history(&name(stack), self.bench.now)
            .ok_or("no history")?;
        let revision = number.map_or(history.rollback_target(), |number| history.revision(number));
        let note = RevisionNote {
            origin: RevisionOrigin::Rollback,
            ..RevisionNote::default()
        };
        self.deploy(
            actor,
            history.restore(&name(stack), revision.ok_or("no revision")?, note),
        )
    }

    fn deploy(&mut self, actor: Actor, mut request: ApplyStack) -> Done {
        let stack = request.spec.name.0.clone();
        self.authorize(actor, &stack)?;
        if stack == self.preview {
            let suspension = Suspension {
                by: String::new(),
                at: self.bench.now,
                until: None,
                reason: String::new(),
            };
            self.change_source(&stack, SourceAction::Suspend(None, suspension))?;
        }
        let caller = self.caller(actor);
        if let Some(user) = caller.limited() {
            let admitted = self.bench.state.admit_stack(&caller, user, &mut request);
            self.complete(actor, admitted.map_err(refused)?)?;
        }
        self.change(ChangeKind::ApplyStack(Box::new(request)))
    }

    /// Does the part of a user's admission that needs the node's images.
    fn complete(&mut self, actor: Actor, admitted: Admitted) -> Done {
        let (given, _) = self.bench.state.image_lists(&self.caller(actor));
        let is_given = |image: &String| {
            given
                .iter()
                .any(|prefix| cluster::is_below(&format!("{image}:latest"), prefix))
        };
        let mut images = admitted.unverified.images.iter();
        if let Some(image) =
            images.find(|image| self.images.contains_key(*image) && !is_given(image))
        {
            return Err(format!("`{image}` is not public"));
        }
        admitted
            .change
            .into_iter()
            .try_for_each(|action| self.change_access(action))
    }

    pub(super) fn scale(&mut self, actor: Actor, stack: &str, count: u32) -> Done {
        self.authorize(actor, stack)?;
        self.change(ChangeKind::Scale {
            replicas: [(ServiceKey::new(&name(stack), "web"), count)].into(),
        })
    }

    pub(super) fn run(&mut self, user: Actor, stack: &str) -> Done {
        self.authorize(user, stack)?;
        let service = self
            .bench
            .state
            .service(&ServiceKey::new(&name(stack), "web"));
        let mut spec = ServiceSpec::clone(&service.ok_or("no service")?.spec);
        spec.one_off = Some(OneOff {
            service: "web".to_owned(),
            auto_remove: false,
            standalone: None,
        });
        spec.compose.ports.clear();
        spec.compose
            .labels
            .insert("serial".to_owned(), self.serial().to_string());
        spec.leave_replicas();
        let file = File {
            image: None,
            is_built: false,
            feature: Feature::None,
            author: user,
            serial: self.serial(),
        };
        self.files.insert(file.serial, file);
        let (caller, service) = (
            self.caller(user),
            ServiceKey::new(&name(stack), &format!("web-run-{}", self.serial())),
        );
        let admitted =
            self.bench
                .state
                .admit_one_off(&caller, caller.limited().unwrap(), &service, spec);
        let (alone, admitted) = admitted.map_err(refused)?;
        self.complete(user, admitted)?;
        let spec = Box::new(ServiceSpec::clone(&alone.services[&service.service]));
        self.change(ChangeKind::CreateOneOff {
            service,
            spec,
            held: false,
        })
    }

    pub(super) fn down(&mut self, actor: Actor, stack: &str) -> Done {
        self.authorize(actor, stack)?;
        let services = self.bench.state.services();
        let is_privileged = { services }
            .any(|(key, service)| key.stack.0 == stack && service.spec.compose.privileged);
        assert!(
            actor == Actor::Admin || !is_privileged,
            "{actor:?} may remove the privileged stack {stack}\n{}",
            self.log.join("\n")
        );
        self.change(ChangeKind::RemoveStack {
            stack: name(stack),
            volumes: false,
            only: None,
            stop_options: Default::default(),
        })
    }

    /// Deploys a commit to the branch of the preview.
    pub(super) fn push(&mut self, file: &File) -> Done {
        let (preview, mut image) = (self.preview.clone(), file.image_name(&self.preview));
        if file.is_built {
            image = format!("{preview}-web{}{}", cluster::SOURCE_TAG, file.serial);
            self.store_image(Actor::Branch, &image);
        } else if self.images.contains_key(&image) {
            return Err(format!("`{image}` is not public"));
        }
        self.files.insert(file.serial, file.clone());
        self.change_source(&preview, SourceAction::Resume(None))?;
        let definition = Definition {
            inputs: file.serial.to_string(),
            ..Definition::default()
        };
        self.commit(&preview, definition, file.request(&preview, &image))
    }
}
