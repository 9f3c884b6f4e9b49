//! The aims under overload. Each applies to the worst of all layouts and workloads.

use super::{Aim, Bound, aim};
use crate::phases::Phase;
use crate::phases::overload::{ALERT_DELAY, CAPACITY_TO_BASELINE, FAILOVERS, LATENCY_TO_BASELINE, RECOVERY, SERVED};
use crate::system::Kind;

pub(super) const AIMS: [Aim; 4] = [
    worst_case(SERVED, Bound::AtLeast(0.8)),
    worst_case(ALERT_DELAY, Bound::AtMost(2.0)),
    worst_case(FAILOVERS, Bound::AtMost(0.0)),
    worst_case(RECOVERY, Bound::AtMost(40.0)),
];

/// These figures exist only with `--baseline`.
pub(super) const BASELINE_AIMS: [Aim; 2] =
    [worst_case(CAPACITY_TO_BASELINE, Bound::AtLeast(0.95)), worst_case(LATENCY_TO_BASELINE, Bound::AtMost(1.05))];

const fn worst_case(metric: &'static str, bound: Bound) -> Aim {
    Aim { of: Some(Kind::Narthex), ..aim(Phase::Overload, metric, None, bound) }
}
