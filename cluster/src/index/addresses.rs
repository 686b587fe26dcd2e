//! Sets of addresses as ranges, so that finding a free address does not depend on the number of used ones.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

/// A set of addresses. It maps the first address of each range to the last; ranges never touch each other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressSet(BTreeMap<u128, u128>);

/// Addresses with the number of their users: a slot and its tasks have the same address. The set at index `n` contains
/// the addresses with more than `n` users.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct AddressUsers(Vec<AddressSet>);

fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().into(),
        IpAddr::V6(address) => address.into(),
    }
}

impl AddressSet {
    fn range_with(&self, number: u128) -> Option<(u128, u128)> {
        let (first, last) = self.0.range(..=number).next_back()?;
        (number <= *last).then_some((*first, *last))
    }

    /// Returns whether the set contains an address.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        self.range_with(number(address)).is_some()
    }

    /// Returns the lowest address from `first` to `last` that the set does not contain.
    #[must_use]
    pub fn first_free(&self, first: IpAddr, last: IpAddr) -> Option<IpAddr> {
        let free = match self.range_with(number(first)) {
            Some((_, end)) => end.checked_add(1)?,
            None => number(first),
        };
        (free <= number(last)).then(|| Ipv6Addr::from(free).to_canonical())
    }

    /// Adds an address. Returns whether it is new.
    pub fn insert(&mut self, address: IpAddr) -> bool {
        let new = number(address);
        let first = match self.0.range(..=new).next_back() {
            Some((_, last)) if new <= *last => return false,
            Some((first, last)) if last + 1 == new => *first,
            _ => new,
        };
        let last = new.checked_add(1).and_then(|next| self.0.remove(&next));
        self.0.insert(first, last.unwrap_or(new));
        true
    }

    fn remove(&mut self, address: IpAddr) -> bool {
        let old = number(address);
        let Some((first, last)) = self.range_with(old) else {
            return false;
        };
        self.0.remove(&first);
        self.0.extend((first < old).then(|| (first, old - 1)));
        self.0.extend((old < last).then(|| (old + 1, last)));
        true
    }
}

impl AddressUsers {
    /// Returns the addresses that have a user, unless there are none.
    pub(super) fn used(&self) -> Option<&AddressSet> {
        self.0.first()
    }

    pub(super) fn add(&mut self, address: IpAddr) {
        while !self.0.iter_mut().any(|set| set.insert(address)) {
            self.0.push(AddressSet::default());
        }
    }

    pub(super) fn remove(&mut self, address: IpAddr) {
        if self.0.iter_mut().rev().any(|set| set.remove(address)) {
            self.0.pop_if(|set| set.0.is_empty());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stable_hash;

    #[test]
    fn ranges_agree_with_counting_each_address() {
        let address = |host: u8| IpAddr::from([10, 0, 0, host]);
        let (mut users, mut counts) = (AddressUsers::default(), [0_u8; 12]);
        for step in 0..2_000_u32 {
            let [_, host, limit, ..] = stable_hash(step.to_le_bytes()).to_le_bytes();
            let (host, count) = (host % 12, &mut counts[usize::from(host % 12)]);
            if *count > limit % 3 {
                *count -= 1;
                users.remove(address(host));
            } else {
                *count += 1;
                users.add(address(host));
            }
            let used = users.used().cloned().unwrap_or_default();
            for first in 0..12 {
                let free = (first..12).find(|host| counts[usize::from(*host)] == 0);
                assert_eq!(
                    used.first_free(address(first), address(11)),
                    free.map(address)
                );
            }
        }
    }
}
