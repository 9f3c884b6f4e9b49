//! Flags for the memory of a process, and for the series that it holds.

use clap::Args;
use config::ByteSize;
use ingester::SeriesLimits;
use promql_engine::MemoryBudget;

use super::byte_size;

#[derive(Args, Debug, Clone)]
pub(crate) struct MemoryFlags {
    /// The memory of this process, of which series, queries and writes get a part each; 0 is no limit. By default that of its
    /// container or machine.
    #[arg(long = "memory.limit", value_name = "SIZE", value_parser = memory_size)]
    pub(crate) memory_limit: Option<ByteSize>,
}

/// Also takes a plain number of bytes, which the downward API of Kubernetes gives.
fn memory_size(text: &str) -> Result<ByteSize, String> {
    let is_number = text.parse::<u64>().is_ok();
    byte_size(&if is_number { format!("{text}B") } else { text.to_owned() })
        .map_err(|e| format!("{e}; write it like 512MiB or 4GiB"))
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

    pub(crate) fn for_writes(&self) -> distributor::Limits {
        distributor::Limits::within(self.bytes())
    }

    pub(crate) fn for_queries(&self, queries: QueriesRun) -> MemoryBudget {
        // Queries are refused before writes are.
        let (percent, process_percent) = match queries {
            QueriesRun::BesideSeries => (25, 80),
            QueriesRun::Alone => (70, 90),
        };
        self.bytes().map_or_else(MemoryBudget::default, |bytes| {
            let measure = server::ProcessStats::anonymous_bytes;
            MemoryBudget::measured(bytes / 100 * percent, measure, bytes / 100 * process_percent)
        })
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
