//! Which formats of blocks a cluster may have.

use block::Format;
use cluster::{Feature, Features};

/// The newest format that may be written for a cluster with these features. All its nodes read it.
pub fn format_max(features: Features) -> Format {
    match (features.contains(Feature::ParquetBlocks), features.contains(Feature::CompactFormats)) {
        (false, _) => Format::Prometheus,
        (true, false) => Format::Parquet,
        (true, true) => Format::CompactParquet,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compact_blocks_need_both_features() {
        let parquet = Features::default().with(Feature::ParquetBlocks);
        let found = [Features::default(), Features::AUTOMATIC, parquet, Features::ALL].map(format_max);
        assert_eq!(found, [Format::Prometheus, Format::Prometheus, Format::Parquet, Format::CompactParquet]);
    }
}
