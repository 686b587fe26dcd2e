//! The messages about jobs and backups. A job that keeps failing causes one.

use cluster::State;

use super::{Event, Message, News};

impl News {
    pub(super) fn look_at_jobs(&mut self, state: &State, messages: &mut Vec<Message>) {
        self.failed_jobs.retain(|key| state.jobs.contains_key(key));
        for (key, job) in &state.jobs {
            match job.failure() {
                Some(run) if self.failed_jobs.insert(key.clone()) => {
                    let text = format!("Job {key} has failed: {}", run.detail);
                    messages.push(Message::new(Event::JobFailed, key, &text));
                }
                None if self.failed_jobs.remove(key) => {
                    let text = format!("Job {key} has succeeded again");
                    messages.push(Message::new(Event::JobRecovered, key, &text));
                }
                _ => {}
            }
        }
    }
}
