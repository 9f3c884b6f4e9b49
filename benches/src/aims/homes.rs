//! The aims of tenants with a home.

use super::{Aim, Bound, aim};
use crate::phases::Phase;
use crate::phases::homes::{BLOCKS, CALLS, FAILED_PANELS, FAILED_WRITES, HELD_RULES};
use crate::system::Kind;

pub(super) const AIMS: [Aim; 5] = [
    at_most(CALLS, 1.3),
    at_most(BLOCKS, 1.0),
    at_most(FAILED_WRITES, 0.0),
    at_most(FAILED_PANELS, 0.0),
    at_most(HELD_RULES, 0.0),
];

const fn at_most(metric: &'static str, bound: f64) -> Aim {
    Aim { of: Some(Kind::Cluster3), ..aim(Phase::Homes, metric, None, Bound::AtMost(bound)) }
}
