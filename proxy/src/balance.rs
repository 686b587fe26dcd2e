//! Chooses a backend for each request.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use crate::Table;
use crate::pool::Pool;
use crate::table::{Backend, Protocol, Target};

/// A backend of a route.
#[derive(Clone)]
pub(crate) struct Choice<T = Rc<Pool>> {
    pub(crate) pool: T,
    pub(crate) protocol: Protocol,
    /// The service's share, divided among its addresses.
    weight: f64,
}

pub(crate) struct Balancer<T = Rc<Pool>> {
    choices: RefCell<Vec<Choice<T>>>,
    /// A point on the line of all weights, as a fraction of 2^32. It advances by the golden ratio, which spreads any run of requests
    /// evenly. Unlike the state of a round robin it stays valid when weights change, so frequent tables starve no backend.
    position: Cell<u32>,
    /// Whether all its services were stopped on purpose.
    pub(crate) is_stopped: Cell<bool>,
}

impl<T> Default for Balancer<T> {
    fn default() -> Self {
        Self {
            choices: RefCell::default(),
            position: Cell::new(0),
            is_stopped: Cell::new(false),
        }
    }
}

impl<T: Clone> Balancer<T> {
    pub(crate) fn set(
        &self,
        targets: &[Target],
        table: &Table,
        mut pool: impl FnMut(&Target, &Backend) -> T,
    ) {
        let mut choices = self.choices.borrow_mut();
        choices.clear();
        let targets = targets.iter().filter(|target| target.share > 0);
        let is_stopped = |target: &Target| table.stopped.contains(&target.service);
        self.is_stopped.set(targets.clone().all(is_stopped));
        for target in targets {
            let backends = table
                .services
                .get(&target.service)
                .map_or(&[][..], |all| all);
            let backends = backends.iter().filter(|backend| backend.weight > 0);
            let total: f64 = backends.clone().map(|b| f64::from(b.weight)).sum();
            choices.extend(backends.map(|backend| Choice {
                pool: pool(target, backend),
                protocol: target.protocol,
                weight: f64::from(target.share) * f64::from(backend.weight) / total,
            }));
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.choices.borrow().is_empty()
    }

    pub(crate) fn choose(&self, is_usable: impl Fn(&T) -> bool) -> Option<Choice<T>> {
        const GOLDEN_RATIO: u32 = 0x9e37_79b9;
        let position = self.position.get();
        self.position.set(position.wrapping_add(GOLDEN_RATIO));
        let choices = self.choices.borrow();
        let mut usable = choices.iter().filter(|choice| is_usable(&choice.pool));
        let total: f64 = usable.clone().map(|choice| choice.weight).sum();
        let mut rest = total * f64::from(position) / 2_f64.powi(32);
        let covers_position = |choice: &&Choice<T>| {
            rest -= choice.weight;
            rest < 0.0
        };
        usable.find(covers_position).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Shares 1,000 requests between services, each with a share and the weights of its addresses. Address 0 may be unusable.
    #[track_caller]
    fn check(services: &[(u32, &[u32])], is_first_usable: bool, expect: &[u32]) {
        let (mut table, mut targets, mut numbers) = (Table::default(), Vec::new(), 0..);
        for (index, &(share, weights)) in services.iter().enumerate() {
            let backends = weights.iter().zip(&mut numbers).map(|(&weight, number)| {
                let address = [10, 0, 0, number].into();
                Backend {
                    address,
                    weight,
                    replica: Default::default(),
                }
            });
            table.services.insert(index.to_string(), backends.collect());
            targets.push(Target {
                service: index.to_string(),
                port: 80,
                protocol: Protocol::Http1,
                share,
            });
        }
        let number =
            |address| (0..9).position(|n| address == std::net::IpAddr::from([10, 0, 0, n]));
        let (balancer, mut counts) = (Balancer::default(), vec![0_u32; expect.len()]);
        for _ in 0..1_000 {
            // A new table must not restart the sequence.
            balancer.set(&targets, &table, |_, backend| {
                number(backend.address).unwrap()
            });
            if let Some(choice) = balancer.choose(|number| is_first_usable || *number > 0) {
                counts[choice.pool] += 1;
            }
        }
        let is_near = |(count, expect): (&u32, &u32)| count.abs_diff(*expect) <= 3.min(*expect);
        assert!(counts.iter().zip(expect).all(is_near), "{counts:?}");
    }

    #[test]
    fn requests_follow_shares_and_weights() {
        check(&[(1, &[1, 3, 0])], true, &[250, 750, 0]);
        check(&[(95, &[1]), (5, &[9, 9])], true, &[950, 25, 25]);
        check(&[(95, &[]), (5, &[1])], true, &[1_000]);
        check(&[(1, &[]), (0, &[1])], true, &[0]);
        check(&[(1, &[8, 1, 1])], false, &[0, 500, 500]);
    }
}
