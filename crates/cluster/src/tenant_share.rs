//! How tenants share the limits of stored rules, of HA pairs and of the state of alerts.

/// A tenant may use this many times what stays free. The Raft state machine applies it, so it must never change.
const FACTOR: usize = 3;

/// Whether a tenant may grow to `own` if all tenants then have `total` of `max`.
///
/// A tenant has at most three times what stays free. So one alone gets three quarters, the largest is rejected first,
/// and the result does not depend on settings that replicas could see differently.
pub(crate) fn is_within_share(own: usize, total: usize, max: usize) -> bool {
    limits::is_within_share(own, max.saturating_sub(total), FACTOR)
}

/// Whether tenant shares are enforced, which is the case once multi-tenancy is on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TenantShareMode {
    Off,
    On,
}
