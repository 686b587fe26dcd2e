//! Lists the backups in a repository, and chooses the one to restore.

use api::size_text;
use cluster::jobs::{BACKUP, Call, JobKey, JobView, Mark, Overview, RepositoryName, Snapshot};
use cluster::{ServiceKey, Timestamp};

use crate::failure::{Failure, Outcome};
use crate::report::Report;
use crate::{Client, ago};

/// The backups in one repository. The last one is the best choice for a restore.
pub struct Backups {
    /// The name that selects them in commands.
    pub name: String,
    pub repository: RepositoryName,
    pub service: ServiceKey,
    pub all: Vec<Snapshot>,
}

impl Backups {
    pub async fn of_job(client: &mut Client, view: &JobView) -> Outcome<Self> {
        let service = view.key.service.clone();
        let repository = view
            .repository
            .clone()
            .ok_or_else(|| Failure::new(format!("`{service}` has no backups")))?;
        Ok(Self {
            all: super::restore::list(client, &service).await?,
            name: service.service.clone(),
            repository,
            service,
        })
    }

    pub async fn of_repository(client: &mut Client, repository: RepositoryName) -> Outcome<Self> {
        let doing = format!("cannot list the backups of `{repository}`");
        let service = repository.service().ok_or_else(|| Failure::new(&doing))?;
        let call = Call::ListRepository {
            repository: repository.clone(),
        };
        Ok(Self {
            all: client.call(&call, &doing).await?,
            name: repository.to_string(),
            repository,
            service,
        })
    }

    /// Searches the targets for a name from `orc backup ls --all`.
    pub async fn of_any_service(
        client: &mut Client,
        overview: &Overview,
        name: &str,
        target: Option<&str>,
    ) -> Outcome<Self> {
        let shown = name.escape_debug();
        let hint = "`orc backup ls --all` lists all backups";
        let named = RepositoryName::parse("", name);
        let service = named.as_ref().and_then(RepositoryName::service);
        let (Some(named), Some(service)) = (named, service) else {
            return Err(
                Failure::new(format!("`{shown}` is not of the form STACK/SERVICE")).hint(hint),
            );
        };
        let job = overview.job(&JobKey::new(&service, BACKUP));
        let current = job.and_then(|view| view.repository.as_ref());
        let mut found = Vec::new();
        for target in targets(overview, target)? {
            let repository = RepositoryName::new(target, &named.path);
            let is_current = Some(&repository) == current;
            let backups = Self::of_repository(client, repository).await;
            match backups {
                Ok(backups) if backups.all.is_empty() => {}
                result if is_current => return result,
                // A target that does not answer may have the newer backups.
                Err(Failure::Problem(problem)) if problem.hint.is_none() => {
                    let failure = Failure::Problem(problem);
                    return Err(failure.hint("choose another target with `--target`"));
                }
                result => found.push(result?),
            }
        }
        if found.len() > 1 {
            return Err(
                Failure::new(format!("several targets have backups of `{shown}`"))
                    .hint("choose one with `--target`"),
            );
        }
        match (found.pop(), current.filter(|_| target.is_none())) {
            (Some(backups), _) => Ok(backups),
            // The service of a restricted source has a longer name.
            (None, Some(current)) => Self::of_repository(client, current.clone()).await,
            (None, None) => {
                Err(Failure::new(format!("no target has a backup of `{shown}`")).hint(hint))
            }
        }
    }

    /// Returns why a backup is missing from the list.
    pub fn gap(&self) -> Option<&str> {
        self.all.first()?.listing_gap()
    }

    /// Fails if orc may not choose a backup, because an unreadable one may be the right one.
    pub fn require_whole(&self) -> Outcome {
        self.gap().map_or(Ok(()), |problem| {
            Err(Failure::new(format!(
                "cannot tell which backup of `{}` is the newest: {problem}",
                self.name
            )))
        })
    }

    /// Returns the best backup among those that fit. `wanted` describes them for the error.
    fn best(&self, wanted: &str, fits: impl Fn(&Snapshot) -> bool) -> Outcome<&Snapshot> {
        self.all
            .iter()
            .rfind(|backup| fits(backup))
            .ok_or_else(|| match self.gap() {
                Some(problem) => Failure::new(format!(
                    "`{}` has no readable backup{wanted}: {problem}",
                    self.name
                )),
                None => Failure::new(format!("`{}` has no backup{wanted}", self.name))
                    .hint("`orc backup ls --all` lists all backups"),
            })
    }

    /// Returns the best backup, or with a time the last one before it, whichever volume that has.
    pub fn last_before(
        &self,
        at: Option<Timestamp>,
        fits: impl Fn(&Snapshot) -> bool,
    ) -> Outcome<&Snapshot> {
        let is_candidate = |backup: &Snapshot| fits(backup) && is_before(backup, at);
        let wanted = at.map(|at| format!(" from before {}", crate::docker::rfc3339(at)));
        let mut best = self.best(&wanted.unwrap_or_default(), is_candidate)?;
        // A time asks for the data of that time, whatever was restored since.
        if at.is_some() && best.has(Mark::Restored) {
            let mut others = self
                .all
                .iter()
                .filter(|other| other.id != best.id && !other.has(Mark::Damaged));
            best = others
                .rfind(|other| is_candidate(other) && other.at > best.at)
                .unwrap_or(best);
        }
        let origin = |backup: &Snapshot| {
            (
                backup.series.clone(),
                backup.has(Mark::OriginalSite),
                backup.has(Mark::Shrunk),
                backup.has(Mark::Damaged),
            )
        };
        let peers = self.all.iter().filter(|backup| {
            at.is_some() && is_candidate(backup) && origin(backup) == origin(best)
        });
        let chosen = peers.max_by_key(|backup| backup.at).unwrap_or(best);
        self.require_whole().map_err(|failure| {
            failure.hint(format!(
                "to use the last readable one, from {}, pass its ID `{}`{}",
                ago(chosen.at),
                chosen.short_id(),
                at.map_or("", |_| " instead of `--at`")
            ))
        })?;
        Ok(chosen)
    }

    /// Returns the backup whose id begins with a text.
    pub fn with_id(&self, id: &str) -> Outcome<&Snapshot> {
        let has_id = |backup: &Snapshot| !id.is_empty() && backup.id.starts_with(id);
        match self.all.iter().filter(|backup| has_id(backup)).count() {
            0 | 1 => self.best(&format!(" `{}`", id.escape_debug()), has_id),
            count => Err(Failure::new(format!(
                "{count} backups have an ID that begins with `{id}`"
            ))
            .hint("give more of the ID")),
        }
    }

    /// Says why a user might not want the backup that orc has chosen.
    pub fn warn_of_alternatives(&self, chosen: &Snapshot, output: &dyn Report) {
        let others = || {
            self.all
                .iter()
                .rev()
                .filter(|other| !other.has(Mark::Damaged))
        };
        let earlier = others().find(|other| other.has(Mark::EarlierVolume));
        if let Some(earlier) = earlier.filter(|_| !chosen.has(Mark::EarlierVolume)) {
            output.warning(&format!(
                "`{}` also has backups of an earlier volume, the last from {} with {}; for that data, use backup {}", self.name, ago(earlier.at), size_text(earlier.bytes),
                earlier.short_id()
            ));
        }
        let newer = others().filter(|other| other.at > chosen.at && chosen.has(Mark::Restored));
        if let Some(newest) = newer.max_by_key(|other| other.at) {
            output.note(&format!(
                "backup {} of `{}` was restored last, so orc chooses it over the newer {}",
                chosen.short_id(),
                self.name,
                newest.short_id()
            ));
        }
        if let Some(shrunk) = others().find(|other| other.has(Mark::Shrunk) && other.at > chosen.at)
        {
            output.warning(&format!("the newer backup {} has shrunk to {}, so orc does not choose it; to use it, pass its ID", shrunk.short_id(), size_text(shrunk.bytes)));
        }
        if chosen.has(Mark::Failing) {
            let healthy = others().find(|other| !other.has(Mark::Failing));
            let advice = healthy.map(|healthy| {
                format!(
                    "; it last worked in backup {}, from {}",
                    healthy.short_id(),
                    ago(healthy.at)
                )
            });
            output.warning(&format!(
                "the service was failing when backup {} was made{}",
                chosen.short_id(),
                advice.unwrap_or_default()
            ));
        }
    }
}

/// Returns the target with this name, or else all.
pub fn targets<'a>(overview: &'a Overview, name: Option<&str>) -> Outcome<Vec<&'a str>> {
    let all = overview.targets.keys().map(String::as_str);
    let found = Vec::from_iter(all.filter(|target| name.is_none_or(|name| name == *target)));
    if found.is_empty() {
        let name = name.map(|name| format!(" `{}`", name.escape_debug()));
        return Err(Failure::new(format!("there is no backup target{}", name.unwrap_or_default()))
            .hint("`orc backup target ls` lists the targets that you may use, and `orc backup target add NAME LOCATION` adds one"));
    }
    Ok(found)
}

/// Compares in seconds, as the listing shows the times.
fn is_before(snapshot: &Snapshot, at: Option<Timestamp>) -> bool {
    at.is_none_or(|at| snapshot.at.0 / 1_000 <= at.0 / 1_000)
}
