//! Encodes the views of stacks and services. Each task contains its spec, so large views list each spec once instead.

use std::collections::HashMap;
use std::sync::Arc;

use cluster::ServiceSpec;
use cluster::view::{ServiceView, StackView, TaskView};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tonic::Status;

use crate::convert::{from_json, to_json};
use crate::limits::REPEATED_SPEC_BYTES;

/// A view that contains tasks.
pub trait WithTasks: Clone + Serialize + DeserializeOwned {
    fn services(&self) -> impl Iterator<Item = &ServiceView>;
    fn services_mut(&mut self) -> impl Iterator<Item = &mut ServiceView>;
}

impl WithTasks for StackView {
    fn services(&self) -> impl Iterator<Item = &ServiceView> {
        self.services.values()
    }

    fn services_mut(&mut self) -> impl Iterator<Item = &mut ServiceView> {
        self.services.values_mut()
    }
}

impl WithTasks for ServiceView {
    fn services(&self) -> impl Iterator<Item = &ServiceView> {
        std::iter::once(self)
    }

    fn services_mut(&mut self) -> impl Iterator<Item = &mut ServiceView> {
        std::iter::once(self)
    }
}

/// The form of large views. Its first field tells it from the plain form.
#[derive(Serialize, Deserialize)]
struct Packed<View> {
    specs: Vec<Arc<ServiceSpec>>,
    /// The tasks of each service, with the positions of their specs.
    tasks: Vec<Vec<TaskView<usize>>>,
    /// The view without its tasks.
    view: View,
}

/// Returns the bytes that the specs of these tasks would take in the plain form.
pub fn spec_bytes<'a>(specs: impl Iterator<Item = &'a Arc<ServiceSpec>>) -> usize {
    let mut sizes = HashMap::new();
    let size = |spec| {
        *sizes
            .entry(Arc::as_ptr(spec))
            .or_insert_with(|| to_json(spec).len())
    };
    specs.map(size).sum()
}

/// Serializes a view.
#[must_use]
pub fn pack(view: &impl WithTasks) -> Vec<u8> {
    let tasks = view.services().flat_map(|service| service.tasks.values());
    if spec_bytes(tasks.map(|view| &view.task.spec)) <= REPEATED_SPEC_BYTES {
        return to_json(view);
    }
    let (mut view, mut specs, mut positions) = (view.clone(), Vec::new(), HashMap::new());
    let mut pack = |view: TaskView| {
        let position = *positions
            .entry(Arc::as_ptr(&view.task.spec))
            .or_insert_with(|| {
                specs.push(view.task.spec.clone());
                specs.len() - 1
            });
        view.with_spec(position)
    };
    let tasks = view
        .services_mut()
        .map(|service| std::mem::take(&mut service.tasks));
    let tasks = tasks
        .map(|tasks| tasks.into_values().map(&mut pack).collect())
        .collect();
    to_json(&Packed { specs, tasks, view })
}

/// Parses the result of [`pack`].
///
/// # Errors
/// Returns `InvalidArgument` if the JSON does not contain such a view.
pub fn unpack<View: WithTasks>(json: &[u8]) -> Result<View, Status> {
    if !json.starts_with(br#"{"specs":"#) {
        return from_json(json, "a view");
    }
    let Packed::<View> {
        specs,
        tasks,
        mut view,
    } = from_json(json, "a large view")?;
    for (service, tasks) in view.services_mut().zip(tasks) {
        for task in tasks {
            let spec = specs.get(task.task.spec).cloned();
            let spec = spec.ok_or_else(|| Status::invalid_argument("a task has no spec"))?;
            service.tasks.insert(task.task.id, task.with_spec(spec));
        }
    }
    Ok(view)
}
