//! Which formats of blocks a cluster may have.

use block::Format;
use cluster::{Feature, Features};

/// The newest format that may be written for a cluster with these features. All its nodes read it.
pub fn format_max(features: Features) -> Format {
    if features.contains(Feature::ParquetBlocks) { Format::CompactParquet } else { Format::Prometheus }
}
