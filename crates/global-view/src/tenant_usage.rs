//! The series of `record_usage`. One tenant stores those of all, and each tenant's selectors read its own there.

use model::{METRIC_NAME, MatchOp, Matcher, TenantId};
use tenants::Tenants;

pub const USAGE_METRIC: &str = "narthex_tenant_usage";
pub const LIMIT_METRIC: &str = "narthex_tenant_limit";
/// The label with the name of the tenant that a series is about.
pub const SUBJECT_LABEL: &str = "tenant";

/// If a selector of `reader` names a usage metric: the tenant to read instead, and the matcher to add.
pub(crate) fn redirection(tenants: &Tenants, reader: &TenantId, matchers: &[Matcher]) -> Option<(TenantId, Matcher)> {
    let names_metric = |matcher: &Matcher| {
        matcher.name() == METRIC_NAME
            && matcher.op() == MatchOp::Equal
            && [USAGE_METRIC, LIMIT_METRIC].contains(&matcher.value())
    };
    let file = matchers.iter().any(names_metric).then(|| tenants.current())?;
    let store = file.usage_tenant.clone().filter(|store| file.enabled && store != reader)?;
    Some((store, Matcher::equal(SUBJECT_LABEL, file.name(reader))))
}
