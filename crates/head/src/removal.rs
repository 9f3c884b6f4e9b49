//! Removes series all of whose samples were deleted, so that their memory is free before their range is closed.

use model::{Matcher, TenantId, TimeRange};

use crate::Head;

impl Head {
    /// Drops the samples of each matching series that has none outside of `range`. Its next sample must come with its
    /// definition. Returns the number of these series.
    pub fn empty_series(&self, tenant: &TenantId, matchers: &[Matcher], range: TimeRange) -> usize {
        let Some(tenant) = self.tenant(tenant) else { return 0 };
        tenant.indexes().map(|mut index| index.empty_within(matchers, range)).sum()
    }
}
