//! Chooses among the hosts of an address that has several. They name one cluster, but a host may since have left it,
//! have been reinstalled, or have joined another one.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Address, Greeting};
use crate::failure::{Failure, Outcome};

/// The host that a command has used, and its cluster. The next command starts from these.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Choice {
    host: String,
    pub(super) cluster: Option<String>,
}

/// A host that belongs to some cluster.
struct Member<T> {
    host: String,
    greeting: Greeting,
    connection: T,
}

/// What the hosts of an address have answered.
struct Answers<T> {
    members: Vec<Member<T>>,
    /// The reason for each host that belongs to no cluster.
    outsiders: Vec<Failure>,
    /// The clusters from which some of them were removed.
    former_clusters: Vec<String>,
    /// The reason for each host that does not respond.
    silent: Vec<Failure>,
}

/// Returns the first member of the address's cluster that can accept changes, or else any member.
pub(super) fn choose<T>(
    address: &Address,
    last: Option<&Choice>,
    mut connect: impl FnMut(&str) -> Outcome<(Greeting, T)>,
) -> Outcome<(Choice, T)> {
    let known = last.and_then(|last| last.cluster.as_deref());
    // The host that has answered last comes first, so that only one command waits for a host that is off.
    let mut hosts = address.hosts.clone();
    hosts.sort_by_key(|host| last.is_none_or(|last| last.host != *host));
    let mut answers = Answers {
        members: Vec::new(),
        outsiders: Vec::new(),
        former_clusters: Vec::new(),
        silent: Vec::new(),
    };
    for host in hosts {
        let (greeting, connection) = match connect(&host) {
            Ok(opened) => opened,
            Err(failure) => {
                answers.silent.push(failure);
                continue;
            }
        };
        if let Err(failure) = check_member(&host, &greeting, None) {
            answers.outsiders.push(failure);
            answers.former_clusters.extend(greeting.cluster);
            continue;
        }
        let member = Member {
            host,
            greeting,
            connection,
        };
        // A node of release 0.5 may not name its cluster to a key with a limited role, so nothing can be compared.
        let is_expected = member.cluster().is_none_or(|id| Some(id) == known);
        if last.is_some() && member.greeting.is_able && is_expected {
            return Ok(member.into_choice(known));
        }
        answers.members.push(member);
    }
    let Some(index) = answers.best_member(known) else {
        return Err(answers.into_refusal(address, known));
    };
    Ok(answers.members.swap_remove(index).into_choice(known))
}

/// Fails if a host is known to be outside of a cluster. `None` means any cluster.
pub(super) fn check_member(host: &str, greeting: &Greeting, cluster: Option<&str>) -> Outcome {
    if !greeting.is_node {
        return Err(Failure::new(format!("{host} belongs to no cluster")));
    }
    if greeting.is_removed {
        return Err(Failure::new(format!("{host} was removed from its cluster")));
    }
    if let Some((own, cluster)) = greeting.cluster.as_deref().zip(cluster)
        && own != cluster
    {
        return Err(Failure::new(format!(
            "{host} belongs to cluster {own}, not to {cluster}"
        )));
    }
    Ok(())
}

impl<T> Member<T> {
    fn cluster(&self) -> Option<&str> {
        self.greeting.cluster.as_deref()
    }

    fn is_able_and_unnamed(&self) -> bool {
        self.greeting.is_able && self.cluster().is_none()
    }

    fn into_choice(self, known: Option<&str>) -> (Choice, T) {
        let cluster = self.cluster().or(known).map(str::to_owned);
        let host = self.host;
        (Choice { host, cluster }, self.connection)
    }
}

impl<T> Answers<T> {
    /// Returns the index of the first member of the address's cluster, and prefers those that can do more.
    fn best_member(&self, known: Option<&str>) -> Option<usize> {
        let cluster = self.cluster(known)?;
        let members = self.members.iter().enumerate();
        let members = members
            .filter(|(_, member)| member.cluster() == cluster || member.is_able_and_unnamed());
        let best = members.min_by_key(|(_, member)| {
            (
                !member.greeting.is_able,
                member.greeting.silent_nodes.is_none(),
            )
        });
        best.map(|(index, _)| index)
    }

    /// Returns the cluster that the address names, unless the answers leave that open. Its ID may be unknown.
    fn cluster(&self, known: Option<&str>) -> Option<Option<&str>> {
        let found = BTreeSet::from_iter(self.members.iter().filter_map(Member::cluster));
        if let Some(cluster) = known.and_then(|known| found.get(known)) {
            return Some(Some(cluster));
        }
        // Only the managers of one release have a quorum, so those that can accept changes all name their cluster, or none does.
        let able = self.members.iter().filter(|member| member.greeting.is_able);
        if found.len() > 1 || BTreeSet::from_iter(able.map(Member::cluster)).len() > 1 {
            return None;
        }
        let other = found.first().copied();
        if self
            .former_clusters
            .iter()
            .any(|id| Some(id.as_str()) != other)
        {
            return None;
        }
        // Another cluster takes the place of the known one only if all hosts have joined it.
        if known.is_some() && other.is_some() && self.outsiders.len() + self.silent.len() > 0 {
            return None;
        }
        // The silent hosts may be the real cluster, unless they are the minority, or this cluster misses as many nodes.
        let misses_them =
            |member: &Member<T>| member.greeting.silent_nodes >= Some(self.silent.len());
        if self.members.len() <= self.silent.len() && !self.members.iter().any(misses_them) {
            return None;
        }
        Some(other)
    }

    fn into_refusal(self, address: &Address, known: Option<&str>) -> Failure {
        if self.members.is_empty() && self.outsiders.is_empty() {
            return Failure::new(format!("no host of `{address}` responds"))
                .causes(self.silent.into_iter().map(Failure::in_one_line));
        }
        let message = match known {
            Some(cluster) => format!("no host of `{address}` answers for its cluster {cluster}"),
            None if self.members.is_empty() => {
                format!("no host of `{address}` answers for a cluster")
            }
            None => format!("cannot tell which cluster `{address}` names"),
        };
        let members = self.members.iter().map(|member| {
            let cluster = member.cluster().unwrap_or("of an unknown ID");
            format!("{} belongs to cluster {cluster}", member.host)
        });
        let others = self.outsiders.into_iter().chain(self.silent);
        Failure::new(message)
            .causes(members.chain(others.map(Failure::in_one_line)))
            .hint("list only the current managers of one cluster, for example with `orc context add NAME ADDRESS`, or use a single host with `-H ssh://USER@HOST`")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `A` and `B` are able managers of two clusters, and `a` is one without a quorum. `F` has founded a cluster of its
    /// own, `r` was removed from `A`, `w` is a worker there, `s` is a single machine, and `-` is off. `O` does not name
    /// its cluster. The hosts that are off belong to `A`.
    fn greet(state: char, off: usize) -> Outcome<Greeting> {
        let cluster = match state {
            '-' => return Err(Failure::new("no route")),
            's' | 'O' => None,
            'a' | 'r' | 'w' => Some('A'),
            other => Some(other),
        };
        Ok(Greeting {
            is_node: state != 's',
            is_able: !"arw".contains(state),
            is_removed: state == 'r',
            cluster: cluster.map(String::from),
            silent_nodes: (!"sOw".contains(state)).then_some(if cluster == Some('A') {
                off
            } else {
                0
            }),
            ..Greeting::default()
        })
    }

    /// Returns the index of the chosen host, and the number of logins.
    fn choose_among(states: &str, last_host: Option<usize>) -> (Option<usize>, usize) {
        let last = last_host.map(|index| Choice {
            host: index.to_string(),
            cluster: Some("A".to_owned()),
        });
        let mut logins = 0;
        let chosen = choose(&"ssh://0,1,2".parse().unwrap(), last.as_ref(), |host| {
            logins += 1;
            let index: usize = host.parse().unwrap();
            Ok((
                greet(states.as_bytes()[index].into(), states.matches('-').count())?,
                index,
            ))
        });
        (chosen.ok().map(|(_, index)| index), logins)
    }

    #[test]
    fn a_known_cluster_is_used_whenever_it_answers_and_no_host_outside_of_it() {
        let kinds = Vec::from_iter("AaBFrws-".chars());
        for number in 0..kinds.len().pow(3) {
            let kind = |place| kinds[number / kinds.len().pow(place) % kinds.len()];
            let states = String::from_iter((0..3).map(kind));
            // All hosts may have been set up again as a new cluster.
            let is_replaced = matches!(states.as_str(), "BBB" | "FFF");
            let best = "Aaw".chars().find(|kind| states.contains(*kind));
            let expect = best.or(is_replaced.then(|| kind(0)));
            for last in 0..3 {
                let (chosen, logins) = choose_among(&states, Some(last));
                let found = chosen.and_then(|index| states.chars().nth(index));
                assert_eq!(found, expect, "{states} after {last}");
                assert_eq!(logins == 1, states[last..].starts_with('A'), "{states}");
            }
        }
    }

    #[test]
    fn the_first_command_uses_a_cluster_only_if_the_hosts_agree() {
        for (states, expect) in [
            ("AAA", Some(0)),
            ("sAA", Some(1)),
            ("rAA", Some(1)),
            ("-aA", Some(2)),
            ("ssA", Some(2)),
            ("a--", Some(0)),
            ("wa-", Some(1)),
            ("sOO", Some(1)),
            ("aOO", Some(1)),
            ("As-", Some(0)),
            ("BB-", Some(0)),
            ("OAA", None),
            ("BOO", None),
            ("B--", None),
            ("Brr", None),
            ("O--", None),
            ("BAA", None),
            ("BBa", None),
            ("F--", None),
            ("Fs-", None),
            ("s--", None),
            ("r--", None),
            ("sss", None),
            ("---", None),
        ] {
            assert_eq!(choose_among(states, None).0, expect, "{states}");
        }
    }
}
