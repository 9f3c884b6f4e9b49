//! Flags for the memory of a process, and for the series that it holds.

use clap::Args;
use config::ByteSize;
use ingester::SeriesLimits;
use promql_engine::MemoryBudget;

use super::byte_size;

#[derive(Args, Debug, Clone)]
pub(crate) struct MemoryFlags {
    /// The memory of this process, of which series and queries get a part each; 0 is no limit. By default that of its
    /// container or machine.
    #[arg(long = "memory.limit", value_name = "SIZE", value_parser = byte_size)]
    pub(crate) memory_limit: Option<ByteSize>,
}

/// What else needs memory in a process that evaluates queries.
#[derive(Clone, Copy, Debug)]
pub(crate) enum QueriesRun {
    BesideSeries,
    Alone,
}

impl MemoryFlags {
    fn bytes(&self) -> Option<u64> {
        self.memory_limit.map_or_else(server::memory_limit, ByteSize::as_limit)
    }

    pub(crate) fn for_queries(&self, queries: QueriesRun) -> MemoryBudget {
        let percent = match queries {
            QueriesRun::BesideSeries => 25,
            QueriesRun::Alone => 70,
        };
        self.bytes().map_or_else(MemoryBudget::default, |bytes| MemoryBudget::new(bytes / 100 * percent))
    }
}

#[derive(Args, Debug, Clone)]
pub(crate) struct SeriesFlags {
    /// Series in memory, of the whole cluster, from which new ones of the largest metrics are refused; 0 is no limit.
    #[arg(long = "storage.max-series", value_name = "N", default_value_t = 0)]
    pub(crate) max_series: u64,
}

impl SeriesFlags {
    pub(crate) fn limits(&self, memory: &MemoryFlags) -> SeriesLimits {
        SeriesLimits { memory_bytes: memory.bytes(), series_max: Some(self.max_series).filter(|max| *max > 0) }
    }
}
