//! The aims of queries over several groups.

use super::{Aim, Bound, aim};
use crate::phases::Phase;
use crate::phases::groups::{
    BUSIEST_NODE, BYTES_PER_GROUP, COLD_READS, ONE_SERIES, QUERIER_SHARE, REFRESH, REPEATED_READS, TO_THANOS,
};
use crate::system::Kind;

pub(super) const AIMS: [Aim; 8] = [
    at_most(QUERIER_SHARE, 0.1),
    at_most(BUSIEST_NODE, 0.35),
    at_most(BYTES_PER_GROUP, 150_000.0),
    at_most(COLD_READS, 45.0 / 34.0),
    at_most(REPEATED_READS, 0.0),
    at_most(REFRESH, 0.15),
    at_most(ONE_SERIES, 1.1),
    at_most(TO_THANOS, 0.2),
];

const fn at_most(metric: &'static str, bound: f64) -> Aim {
    Aim { of: Some(Kind::Groups), ..aim(Phase::Groups, metric, None, Bound::AtMost(bound)) }
}
