//! The aims of long queries, of Parquet blocks, and of queries that are repeated.

use super::{Aim, Bound, aim};
use crate::phases::history_names::{
    ALL_SAMPLES, BYTES, DASHBOARD, DIFFERENT, FIVE_MINUTES, OLD_HOUR, SKELETONS, SLO, YEAR_RATE, YEAR_SUM,
};
use crate::phases::{CACHE_HIT, COLD_HOUR_IN_A_ROW, MERGE_IN_A_ROW, MONTH_MEMORY, Phase, SMALL_QUERY};
use crate::system::Kind;

pub(super) const AIMS: [Aim; 22] = [
    at_most(Kind::Narthex, DASHBOARD, Some(Kind::VictoriaMetrics), 0.125),
    at_most(Kind::Narthex, FIVE_MINUTES, Some(Kind::VictoriaMetrics), 0.5),
    at_most(Kind::Narthex, SLO, Some(Kind::VictoriaMetrics), 0.25),
    at_most(Kind::Narthex, DASHBOARD, Some(Kind::Baseline), 0.1),
    at_most(Kind::Narthex, SLO, Some(Kind::Baseline), 0.25),
    at_most(Kind::Narthex, YEAR_SUM, Some(Kind::Baseline), 0.15),
    at_most(Kind::Narthex, YEAR_RATE, Some(Kind::Baseline), 0.15),
    at_most(Kind::Narthex, SKELETONS, None, 0.05),
    Aim { bound: Bound::AtLeast(0.001), ..at_most(Kind::Narthex, SKELETONS, None, 0.0) },
    at_most(Kind::Narthex, DIFFERENT, None, 0.0),
    at_most(Kind::Parquet, DIFFERENT, None, 0.0),
    at_most(Kind::Parquet, BYTES, None, 1.0),
    at_most(Kind::Parquet, BYTES, Some(Kind::VictoriaMetrics), 1.0),
    at_most(Kind::Parquet, ALL_SAMPLES, Some(Kind::Narthex), 0.8),
    at_most(Kind::Parquet, OLD_HOUR, Some(Kind::Narthex), 1.5),
    Aim { phase: Phase::ObjectStore, ..at_most(Kind::Narthex, COLD_HOUR_IN_A_ROW, None, 25.0) },
    Aim { phase: Phase::ObjectStore, ..at_most(Kind::Parquet, COLD_HOUR_IN_A_ROW, None, 25.0) },
    Aim { phase: Phase::ObjectStore, ..at_most(Kind::Narthex, MONTH_MEMORY, None, 512.0) },
    Aim { phase: Phase::ObjectStore, ..at_most(Kind::Parquet, MONTH_MEMORY, None, 512.0) },
    Aim { phase: Phase::ObjectStore, ..at_most(Kind::Narthex, MERGE_IN_A_ROW, None, 30.0) },
    Aim { phase: Phase::Recent, ..at_most(Kind::Narthex, CACHE_HIT, None, 0.2) },
    // Recording usage must not show.
    Aim { phase: Phase::Recent, ..at_most(Kind::Narthex, SMALL_QUERY, Some(Kind::Baseline), 1.02) },
];

const fn at_most(of: Kind, metric: &'static str, peer: Option<Kind>, bound: f64) -> Aim {
    Aim { of: Some(of), ..aim(Phase::History, metric, peer, Bound::AtMost(bound)) }
}
