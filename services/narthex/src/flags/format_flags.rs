//! The flag for the format of merged blocks.

use clap::Args;
use compactor::Format;

#[derive(Args, Debug, Clone)]
pub(crate) struct FormatFlags {
    /// The format of compacted and older blocks: parquet, which Thanos and promtool cannot read, or prometheus.
    /// Default: blocks keep their format.
    #[arg(long = "compactor.format", value_name = "FORMAT", id = "block_format")]
    pub(crate) format: Option<Format>,
}
