//! The `storage` block.

use model::DurationMs;

use crate::go;
use crate::size::ByteSize;
use crate::yaml::decode::Int64;
use crate::yaml::record::no_paths;
use crate::yaml::{Decode, Decoder, Encode, Fail, NodeId, OutputValue, RecordRejection, record, reject_at};

record! {
    /// The `storage` block.
    pub(crate) struct RawStorage as "config.StorageConfig" in "config.StorageConfig" [] {
        tsdb: Option<RawTsdb> = "tsdb" [omit];
        exemplars: Option<RawExemplars> = "exemplars" [omit];
    }
}

record! {
    /// `storage.tsdb`. Prometheus also prints and reads an internal field with the out-of-order window in milliseconds,
    /// under a name that Go generates.
    pub(crate) struct RawTsdb as "config.TSDBConfig" in "config.plain" [reset = RawTsdb::default, check = RawTsdb::check] {
        outofordertimewindow: Int64 = "outofordertimewindow" [];
        out_of_order_time_window: ExplicitDuration = "out_of_order_time_window" [omit];
        stale_series_compaction_threshold: f64 = "stale_series_compaction_threshold" [omit];
        chunk_encoding: RawChunkEncoding = "chunk_encoding" [omit];
        retention: Option<RawRetention> = "retention" [omit];
    }
}

/// A duration that distinguishes 0 from a missing value. As in Prometheus, both have the same output.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ExplicitDuration(pub(crate) Option<DurationMs>);

impl Decode for ExplicitDuration {
    fn type_name() -> String {
        DurationMs::type_name()
    }
    fn unmarshal(&mut self, d: &mut Decoder<'_>, id: NodeId) -> Result<bool, Fail> {
        let mut duration = self.0.unwrap_or_default();
        let good = duration.unmarshal(d, id)?;
        if good {
            self.0 = Some(duration);
        }
        Ok(good)
    }
}

impl Encode for ExplicitDuration {
    fn is_zero(&self) -> bool {
        self.0.is_none_or(|d| d.is_zero())
    }
    fn encode(&self) -> OutputValue {
        self.0.unwrap_or_default().encode()
    }
}

no_paths!(ExplicitDuration);

record! {
    pub(crate) struct RawChunkEncoding as "config.ChunkEncodingConfig" in "config.ChunkEncodingConfig" [] {
        floats: String = "floats" [omit];
    }
}

record! {
    pub(crate) struct RawRetention as "config.TSDBRetentionConfig" in "config.plain" [reset = RawRetention::default, check = RawRetention::check] {
        time: DurationMs = "time" [omit];
        size: ByteSize = "size" [omit];
        percentage: f64 = "percentage" [omit];
    }
}

record! {
    pub(crate) struct RawExemplars as "config.ExemplarsConfig" in "config.ExemplarsConfig" [] {
        max_exemplars: Int64 = "max_exemplars" [omit];
    }
}

impl RawTsdb {
    fn check(&mut self) -> Result<(), RecordRejection> {
        self.outofordertimewindow = Int64(self.out_of_order_time_window.0.unwrap_or_default().0);
        let floats = &self.chunk_encoding.floats;
        if !matches!(floats.as_str(), "" | "xor" | "xor2") {
            let text = format!(
                "'storage.tsdb.chunk_encoding.floats' must be 'xor' or 'xor2', or the field must be omitted entirely, \
                 got {}",
                go::quote(floats)
            );
            return reject_at("chunk_encoding", text);
        }
        Ok(())
    }
}

impl RawRetention {
    fn check(&mut self) -> Result<(), RecordRejection> {
        if self.size.0 < 0 {
            let text = format!("'storage.tsdb.retention.size' must be greater than or equal to 0, got {}", self.size);
            return reject_at("size", text);
        }
        if self.percentage < 0.0 || self.percentage > 100.0 {
            let text = format!(
                "'storage.tsdb.retention.percentage' must be in the range [0, 100], got {}",
                go::float(self.percentage, 21)
            );
            return reject_at("percentage", text);
        }
        Ok(())
    }
}
