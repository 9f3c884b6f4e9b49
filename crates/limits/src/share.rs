//! A tenant's share of anything that tenants share.

use std::fmt;
use std::sync::Arc;

/// The usual factor of [`share`]: three quarters.
pub const SHARE_FACTOR: usize = 3;

/// The most that one tenant may hold of `capacity`: `factor` times what then stays free.
///
/// If requests do not queue, `capacity` is the capacity that other tenants leave. So the largest tenant is rejected
/// first, and a new one finds free capacity. Raft applies this function, so its results must never change.
pub fn share(capacity: usize, factor: usize) -> usize {
    capacity - capacity.div_ceil(factor + 1)
}

/// Whether a tenant may hold `own` if `free` is then left.
pub fn is_within_share(own: usize, free: usize, factor: usize) -> bool {
    own <= share(own.saturating_add(free), factor)
}

/// Reports whether tenants are limited to shares, which is the case while multi-tenancy is on. By default they are not.
#[derive(Clone)]
pub struct Sharing(Arc<dyn Fn() -> bool + Send + Sync>);

impl Sharing {
    pub fn new(is_on: impl Fn() -> bool + Send + Sync + 'static) -> Sharing {
        Sharing(Arc::new(is_on))
    }

    pub fn is_on(&self) -> bool {
        (self.0)()
    }

    /// The usual [`share`] of `capacity`, or all of it while multi-tenancy is off.
    pub fn share_of(&self, capacity: usize) -> usize {
        if self.is_on() { share(capacity, SHARE_FACTOR) } else { capacity }
    }
}

impl Default for Sharing {
    fn default() -> Sharing {
        Sharing::new(|| false)
    }
}

impl fmt::Debug for Sharing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Sharing").field(&self.is_on()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_is_at_most_the_factor_times_what_stays_free() {
        assert_eq!([0, 1, 4, 20].map(|capacity| share(capacity, 3)), [0, 0, 3, 15]);
        for factor in [3, 4, 8, 32] {
            for own in 0..200 {
                for free in 0..70 {
                    assert_eq!(is_within_share(own, free, factor), own <= factor * free, "{own} {free} {factor}");
                }
            }
        }
    }
}
