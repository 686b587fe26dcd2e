//! Limits the request rate of each client of a route. All workers share the state, so a limit applies to the whole node.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::{IpAddr, Ipv6Addr};
use std::num::NonZeroU32;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use governor::clock::Clock;
use governor::{DefaultDirectRateLimiter, Quota, RateLimiter};
use lru::LruCache;

use crate::limits::RATE_LIMITED_CLIENTS;
use crate::table;

/// The compiled form of [`table::RateLimit`].
pub(crate) struct RateLimit {
    /// Identifies the route and its limit. Clients therefore keep their state when another setting of the route changes.
    key: u64,
    quota: Quota,
    /// The text for a client beyond the limit.
    pub(crate) refusal: hyper::body::Bytes,
}

impl RateLimit {
    pub(crate) fn new(route_id: &str, limit: &table::RateLimit) -> Result<Self, String> {
        let mut hasher = DefaultHasher::new();
        (route_id, limit).hash(&mut hasher);
        let interval = limit.period.checked_div(limit.requests);
        let quota = interval.and_then(Quota::with_period);
        let (quota, burst) = quota
            .zip(NonZeroU32::new(limit.burst))
            .ok_or("a value in `rate_limit` is zero")?;
        let (requests, period) = (limit.requests, limit.period);
        let refusal = format!(
            "too many requests; the limit is {requests} in {period:?}, and {burst} at once\n"
        );
        Ok(Self {
            refusal: refusal.into(),
            key: hasher.finish(),
            quota: quota.allow_burst(burst),
        })
    }
}

/// The token buckets of the most recent clients of all routes.
pub(crate) struct Buckets(Mutex<LruCache<(u64, IpAddr), DefaultDirectRateLimiter>>);

impl Default for Buckets {
    fn default() -> Self {
        // This constructor allocates nothing in advance.
        Self(Mutex::new(LruCache::sparse(RATE_LIMITED_CLIENTS)))
    }
}

impl Buckets {
    /// Counts a request, or returns the time after which the client may send its next one.
    pub(crate) fn admit(&self, limit: &RateLimit, client: IpAddr) -> Result<(), Duration> {
        let key = (limit.key, client_key(client));
        let mut buckets = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let bucket = buckets.get_or_insert(key, || RateLimiter::direct(limit.quota));
        let checked = bucket.check();
        checked.map_err(|refusal| refusal.wait_time_from(bucket.clock().now()))
    }
}

/// Returns the /64 subnet of an IPv6 address, because a single machine can use any address in it.
fn client_key(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    fn hourly(route_id: &str) -> RateLimit {
        let limit = table::RateLimit {
            requests: 1,
            period: HOUR,
            burst: 1,
        };
        RateLimit::new(route_id, &limit).unwrap()
    }

    #[test]
    fn each_route_counts_each_address_or_ipv6_subnet() {
        let buckets = Buckets::default();
        for (route_id, client, is_admitted) in [
            ("a", "192.0.2.1", true),
            ("a", "192.0.2.1", false),
            ("a", "::ffff:192.0.2.1", false),
            ("a", "192.0.2.2", true),
            ("b", "192.0.2.1", true),
            ("a", "2001:db8::1", true),
            ("a", "2001:db8::2", false),
            ("a", "2001:db8:0:1::1", true),
        ] {
            let result = buckets.admit(&hourly(route_id), client.parse().unwrap());
            assert_eq!(result.is_ok(), is_admitted, "{route_id} {client}");
        }
    }

    #[test]
    fn new_clients_evict_only_the_quiet_ones() {
        let (buckets, limit) = (Buckets::default(), hourly("a"));
        let admits = |number| (buckets.admit(&limit, Ipv4Addr::from_bits(number).into())).is_ok();
        let (busy, quiet) = (0, 1);
        assert!(admits(busy) && admits(quiet));
        for number in 2..RATE_LIMITED_CLIENTS.get() as u32 + 2 {
            assert!(admits(number) && !admits(busy));
        }
        assert_eq!(buckets.0.lock().unwrap().len(), RATE_LIMITED_CLIENTS.get());
        assert!(admits(quiet));
    }
}
