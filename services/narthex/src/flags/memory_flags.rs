//! Flags for the memory of a process, and for the series that it holds.

use clap::Args;
use config::ByteSize;
use limits::{Memory, MemoryPlan, MemoryRole};

use super::byte_size;

#[derive(Args, Debug, Clone)]
pub(crate) struct MemoryFlags {
    /// Memory limit of this process, split into budgets for series, queries, writes and scrapes; 0 is no limit.
    /// Defaults to the memory of the container or host.
    #[arg(long = "memory.limit", value_name = "SIZE", value_parser = memory_size)]
    pub(crate) memory_limit: Option<ByteSize>,
}

/// Also takes a plain number of bytes, which the downward API of Kubernetes gives.
fn memory_size(text: &str) -> Result<ByteSize, String> {
    let is_number = text.parse::<u64>().is_ok();
    byte_size(&if is_number { format!("{text}B") } else { text.to_owned() })
        .map_err(|e| format!("{e}; write it like 512MiB or 4GiB"))
}

impl MemoryFlags {
    /// The budgets of a process of this role.
    pub(crate) fn open(&self, role: MemoryRole) -> Memory {
        Memory::new(self.plan(role)).with_purge(crate::allocator::purge)
    }

    pub(crate) fn plan(&self, role: MemoryRole) -> MemoryPlan {
        MemoryPlan::new(self.memory_limit.map_or_else(limits::system_limit, ByteSize::as_limit), role)
    }
}

#[derive(Args, Debug, Clone)]
pub(crate) struct SeriesFlags {
    /// Cluster-wide cardinality limit on in-memory series. At the limit, new series of the largest metrics are
    /// rejected; 0 is no limit.
    #[arg(long = "storage.max-series", value_name = "N", default_value_t = 0)]
    pub(crate) max_series: u64,
}

impl SeriesFlags {
    pub(crate) fn series_max(&self) -> Option<u64> {
        Some(self.max_series).filter(|max| *max > 0)
    }
}
