//! How large a Parquet block would be in Prometheus' format.
//!
//! No factor fits all blocks: series that never change shrink far more than others. So a merge notes in `meta.json` what
//! the samples took in its inputs.

use block::{BlockMeta, Format};
use serde_json::Value;

use crate::known::{SOURCE, own_extension};

/// Key in the extensions for the size of 1,000 samples in Prometheus' chunks, in bytes.
const PROMETHEUS_BYTES: &str = "prometheus_bytes_per_1000";
const SAMPLES: u128 = 1000;
/// Assumed size ratio for Parquet blocks without that key, such as imported ones.
const USUAL_RATIO: u64 = 3;
/// Approximate factor by which compression shrinks the index and the skeletons.
const COMPRESSION_RATIO: u64 = 3;

/// The estimated size in Prometheus' format of a block that has `bytes`.
pub fn prometheus_bytes(meta: &BlockMeta, bytes: u64) -> u64 {
    let others = bytes.saturating_sub(chunk_bytes(meta));
    match meta.format() {
        Format::Prometheus => bytes,
        Format::Parquet => others.saturating_add(prometheus_chunk_bytes(meta)),
        Format::CompactParquet => others.saturating_mul(COMPRESSION_RATIO).saturating_add(prometheus_chunk_bytes(meta)),
    }
}

/// Completes the `extensions` from [`crate::merged_by`] for a Parquet block that is merged from `inputs`.
pub fn note_prometheus_bytes<'a>(extensions: &mut Value, inputs: impl Iterator<Item = &'a BlockMeta>) {
    let mut bytes = 0;
    let mut samples = 0;
    for meta in inputs {
        bytes += u128::from(prometheus_chunk_bytes(meta));
        samples += u128::from(meta.stats.num_samples);
    }
    if bytes > 0 && samples > 0 {
        extensions[SOURCE][PROMETHEUS_BYTES] = saturated((bytes * SAMPLES).div_ceil(samples)).into();
    }
}

fn prometheus_chunk_bytes(meta: &BlockMeta) -> u64 {
    match (meta.format().is_parquet(), own_extension(meta).and_then(|own| own[PROMETHEUS_BYTES].as_u64())) {
        (false, _) => chunk_bytes(meta),
        (true, Some(noted)) => saturated(u128::from(noted) * u128::from(meta.stats.num_samples) / SAMPLES),
        (true, None) => chunk_bytes(meta).saturating_mul(USUAL_RATIO),
    }
}

fn chunk_bytes(meta: &BlockMeta) -> u64 {
    let files = meta.thanos.iter().flat_map(|thanos| &thanos.files);
    files.filter(|file| file.rel_path.starts_with("chunks/")).map(|file| file.size_bytes).fold(0, u64::saturating_add)
}

fn saturated(number: u128) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn meta(version: u32, samples: u64, chunk_bytes: u64, inputs: &[BlockMeta]) -> BlockMeta {
        let mut extensions = crate::merged_by("c", &[], &[]);
        note_prometheus_bytes(&mut extensions, inputs.iter());
        let files =
            json!([{ "rel_path": "chunks/a", "size_bytes": chunk_bytes }, { "rel_path": "index", "size_bytes": 7 }]);
        let meta = json!({
            "ulid": "01DJPFF3NKPJSTXRTVQ0HSSJJA", "minTime": 0, "maxTime": 1, "version": version,
            "stats": { "numSamples": samples },
            "thanos": { "source": "narthex", "files": files, "extensions": extensions },
        });
        serde_json::from_value(meta).unwrap()
    }

    #[test]
    fn the_estimate_follows_the_samples_through_merges_and_deletions() {
        let original = meta(1, 1000, 2000, &[]);
        let converted = meta(2, 1000, 100, std::slice::from_ref(&original));
        let merged = meta(2, 2000, 300, &[converted.clone(), meta(1, 1000, 4000, &[])]);
        let halved = meta(2, 1000, 150, std::slice::from_ref(&merged));
        let imported = meta(2, 1000, 100, &[]);
        let compact = meta(3, 1000, 100, std::slice::from_ref(&converted));
        let found = [original, converted, merged, halved, imported, compact]
            .map(|of| prometheus_bytes(&of, chunk_bytes(&of) + 7));
        assert_eq!(found, [2007, 2007, 6007, 3007, 307, 2021]);
    }
}
