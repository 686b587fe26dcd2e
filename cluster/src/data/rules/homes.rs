//! Records the homes of mounts, and refuses specs that would part a service from them.

use std::sync::Arc;

use crate::apply::{Step, conflict_with_hint};
use crate::task::rules::decision::service_mut;
use crate::{
    ApplyStack, Event, Gate, Home, NodeId, PathKind, Place, Refusal, RevisionOrigin, Service,
    ServiceKey, ServiceSpec, StackName, TaskId, hidden_homes, limits,
};

impl Step<'_> {
    /// Records where a task finds the files of its mounts, unless it still waits beside the old version.
    pub(crate) fn record_homes(&mut self, id: TaskId) {
        let task = self
            .state
            .tasks
            .get(&id)
            .filter(|task| task.replaces.is_none() || task.gate == Gate::Open);
        let Some(task) = task.filter(|task| {
            !task.spec.compose.volumes.is_empty() && task.spec.standalone().is_none()
        }) else {
            return;
        };
        // All replicas share a home, also if templates give each its own directory.
        let declared = self
            .state
            .service(&task.service)
            .map(|service| &service.spec);
        let spec = declared
            .filter(|spec| spec.hash == task.spec.hash)
            .unwrap_or(&task.spec);
        let stack = task.service.stack.clone();
        let service = spec
            .one_off
            .as_ref()
            .map_or(&task.service.service, |one_off| &one_off.service);
        let known = self.state.homes.get(&stack).map_or(&[][..], Vec::as_slice);
        let mut homes = known.to_vec();
        // `orc run -v` changes nothing for the service.
        if spec.one_off.is_some()
            && self
                .state
                .service(&ServiceKey::new(&stack, service))
                .is_some()
        {
            return;
        }
        for mount in &spec.compose.volumes {
            let old = homes
                .iter()
                .position(|home| home.service == *service && home.target == mount.target);
            let is_shared = spec.path_kind(mount) == PathKind::Shared;
            let new = spec
                .place_of(mount)
                .filter(|_| {
                    is_shared && !mount.read_only || spec.path_kind(mount) == PathKind::Data
                })
                .map(|place| Home {
                    service: service.clone(),
                    target: mount.target.clone(),
                    node: if spec.is_global() || is_shared || matches!(place, Place::Copy(_)) {
                        NodeId::EACH
                    } else {
                        task.node
                    },
                    is_written: !mount.read_only
                        || old
                            .is_some_and(|old| homes[old].is_written && homes[old].place == place),
                    place,
                });
            let new = new.filter(|home| {
                home.is_written || !home.place.is_on_host() || spec.needs_project_files()
            });
            match old {
                Some(old) if spec.one_off.is_none() => drop(homes.splice(old..=old, new)),
                Some(_) => {}
                None => homes.extend(new),
            }
        }
        self.drop_surplus_homes(&stack, &mut homes);
        if homes != known {
            self.store_homes(&stack, homes);
        }
    }

    /// Drops the oldest homes of removed services, if there are more homes than a stack may have.
    fn drop_surplus_homes(&self, stack: &StackName, homes: &mut Vec<Home>) {
        let is_removed = |home: &mut Home| {
            self.state
                .service(&ServiceKey::new(stack, &home.service))
                .is_none()
        };
        let surplus = homes.len().saturating_sub(limits::HOMES);
        homes
            .extract_if(.., is_removed)
            .take(surplus)
            .for_each(drop);
    }

    fn store_homes(&mut self, stack: &StackName, homes: Vec<Home>) {
        match homes.is_empty() {
            true => self.state.homes.remove(stack),
            false => self.state.homes.insert(stack.clone(), homes),
        };
        self.state.touched.capacity_freed = true;
        self.touch_services_of(stack);
    }

    /// Forgets some homes, and frees their services. Returns whether there were any.
    pub(crate) fn forget_homes(&mut self, select: impl Fn(&StackName, &Home) -> bool) -> bool {
        let stacks = self
            .state
            .homes
            .iter()
            .filter(|(stack, homes)| homes.iter().any(|home| select(stack, home)));
        let stacks: Vec<_> = stacks
            .map(|(stack, homes)| (stack.clone(), homes.clone()))
            .collect();
        for (stack, homes) in &stacks {
            let (forgotten, kept): (Vec<_>, _) =
                homes.iter().cloned().partition(|home| select(stack, home));
            for key in forgotten
                .iter()
                .map(|home| ServiceKey::new(stack, &home.service))
            {
                // Only the next `orc up` knows where the files of the project are now.
                if let Some(service) = service_mut(self.state, &key)
                    .filter(|service| !service.spec.needs_project_files())
                {
                    service.home = None;
                }
            }
            self.store_homes(stack, kept);
            self.events.insert(Event::Files);
        }
        !stacks.is_empty()
    }

    pub(crate) fn forget_place(&mut self, place: &Place) -> Result<(), Refusal> {
        let left = self.forget_left_data(place);
        // No service waits for such a place, and its volume may still be in use.
        if self.give_up_lost_data(place) || left.contains(place) {
            return Ok(());
        }
        let mut is_known = !left.is_empty();
        if let Place::Volume(name) = place {
            self.refuse_held(name)?;
            if self.give_up_missing_volume(name) {
                return Ok(());
            }
            self.volume(name)?;
            is_known = true;
            // Nodes that still have the volume report its id again.
            self.state.volume_ids.remove(name);
            self.change_volume(name, |volume| {
                volume.further_nodes.extend(volume.node.take());
                volume.tracking.is_restored = false;
            });
        }
        // Other nodes may have unrelated data at the same path.
        let homes = self
            .state
            .homes
            .values()
            .flatten()
            .filter(|home| place.contains(&home.place));
        let nodes = homes
            .map(|home| home.node)
            .filter(|node| *node != NodeId::EACH);
        let lost: Vec<_> = nodes.filter(|node| !self.state.is_up(*node)).collect();
        self.forget_homes_at(place, &lost, is_known)
    }

    /// Forgets the homes at a place on some nodes, or on all if `nodes` is empty. Fails if nothing is known about the place.
    pub(crate) fn forget_homes_at(
        &mut self,
        place: &Place,
        nodes: &[NodeId],
        is_known: bool,
    ) -> Result<(), Refusal> {
        let is_meant = |home: &Home| {
            place.contains(&home.place) && (nodes.is_empty() || nodes.contains(&home.node))
        };
        match self.forget_homes(|_, home| is_meant(home)) || is_known {
            true => {
                self.give_up_for_stopped(place);
                self.allow_return_from(place);
                Ok(())
            }
            false => Err(conflict_with_hint(
                format!("no service has data at `{place}`"),
                "`orc volume ls --paths` lists all places",
            )),
        }
    }

    /// Makes services keep their writable copies when the committed files change, and their data in a rollback.
    pub(crate) fn keep_places(&self, request: &mut ApplyStack) {
        let is_rollback = request.note.origin == RevisionOrigin::Rollback;
        for home in self
            .state
            .homes
            .get(&request.spec.name)
            .into_iter()
            .flatten()
        {
            match (&home.place, request.spec.services.get_mut(&home.service)) {
                (Place::Copy(id), Some(spec)) => {
                    let bundles = Arc::make_mut(spec).bundles.iter_mut();
                    for bundle in
                        bundles.filter(|bundle| bundle.target == home.target && bundle.id() != *id)
                    {
                        bundle.copy = Some(id.clone());
                    }
                }
                (_, Some(spec)) if is_rollback => Arc::make_mut(spec).follow_data(home),
                _ => {}
            }
        }
    }

    pub(crate) fn check_homes(&self, request: &ApplyStack) -> Result<(), Refusal> {
        let Some(homes) = self.state.homes.get(&request.spec.name) else {
            return Ok(());
        };
        // `keep_places` has adapted a rollback.
        if request.note.origin == RevisionOrigin::Rollback {
            return Ok(());
        }
        let refuse = |home: &Home, advice: &str| {
            let Home {
                service,
                target,
                place,
                ..
            } = home;
            let node = self
                .state
                .cluster
                .as_ref()
                .and(self.state.name_of_node(home.node));
            let node = node
                .map(|name| format!(" on node {name}"))
                .unwrap_or_default();
            Err(conflict_with_hint(
                format!(
                    "service `{service}` has its data for `{target}` in `{place}`{node}, and would start without it"
                ),
                &format!(
                    "{advice}; or stop the service, copy the data, and run `orc volume forget {place}`"
                ),
            ))
        };
        let is_affected = |home: &&Home| {
            request.selects(&home.service) && !request.without_data.contains(&home.place)
        };
        // Whoever pushes a branch cannot run the commands that the refusal suggests, and a preview has only test data.
        let hidden = hidden_homes(homes, &request.spec).find(is_affected);
        if let Some(home) = hidden.filter(|_| !self.state.is_preview(&request.spec.name)) {
            return refuse(
                home,
                match (&home.place, &request.note.origin) {
                    (Place::Host(_), _) => "write this absolute path in the Compose file",
                    (_, RevisionOrigin::Up) => {
                        "deploy from the Git repository again, or find the data with `orc volume ls --paths`"
                    }
                    (Place::Checkout(..), _) => {
                        "keep the old path, or `mv` the directory that `orc git ls` shows"
                    }
                    _ => "keep the old path",
                },
            );
        }
        let services = request.spec.services.iter();
        for (name, spec) in
            services.filter(|(name, spec)| spec.needs_project_files() && request.selects(name))
        {
            let homes = self
                .state
                .homes_of(&ServiceKey::new(&request.spec.name, name), spec);
            let is_elsewhere = |home: &&Home| {
                request.origin.is_some_and(|origin| origin != home.node)
                    && !spec
                        .places()
                        .any(|(_, place)| place.meets(&home.place, true))
            };
            if let Some(home) = homes.into_iter().find(is_elsewhere) {
                return refuse(
                    home,
                    "run this command on that node, or from a directory with the same path",
                );
            }
        }
        Ok(())
    }

    /// Marks the tasks that must move to the only node that can run the service. Returns whether there are any.
    pub(crate) fn move_home(&mut self, key: &ServiceKey, home: NodeId) -> bool {
        self.change_tasks(key, |task| {
            task.node != home && !std::mem::replace(&mut task.outdated, true)
        })
    }

    /// Returns the node that a service is bound to by the host paths that it mounts. It stays with its data. Without any,
    /// paths relative to the file are on the node where `orc up` ran.
    pub(crate) fn home_of(
        &self,
        key: &ServiceKey,
        old: Option<&Service>,
        spec: &ServiceSpec,
        request: &ApplyStack,
    ) -> Option<NodeId> {
        let state = &*self.state;
        if !state.keeps_paths(spec) {
            return None;
        }
        let old = old
            .and_then(|old| old.home)
            .filter(|home| state.nodes.contains_key(home));
        let named = spec
            .volumes
            .values()
            .filter_map(|name| state.volumes.get(name));
        let volumes = named.chain(state.attached_volumes(key, None).map(|(_, volume)| volume));
        let mut nodes = volumes
            .filter(|volume| volume.spec.has_one_home())
            .filter_map(|volume| volume.node);
        let has_files = |node: &NodeId| {
            let mut homes = state.homes.get(&key.stack).into_iter().flatten();
            homes.any(|home| home.node == *node && home.service == key.service)
        };
        let with_data = state
            .homes_of(key, spec)
            .first()
            .map(|home| home.node)
            .or_else(|| nodes.find(has_files));
        with_data
            .or(request
                .origin
                .filter(|_| spec.relative_paths && !request.no_recreate))
            .or(old)
    }
}
