//! How each role divides `--memory.limit`.

use crate::SHARE_FACTOR;

const MIB: usize = 1 << 20;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MemoryRole {
    #[default]
    All,
    Compactor,
    Distributor,
    Ingester,
    Querier,
    Ruler,
    Scraper,
    Store,
}

/// What memory is used for. Each purpose has a budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryPurpose {
    Series,
    Metadata,
    Exemplars,
    /// Batches that an ingester has received and not acknowledged.
    Batches,
    /// Batches that an ingester keeps for its peers.
    NewestBatches,
    /// The numbers by which the WAL refers to series.
    SeriesNumbers,
    /// WAL data during replay at startup.
    Replay,
    Writes,
    /// Write requests of HA pairs that wait for a failover.
    HeldWrites,
    /// Totals of OTLP deltas.
    Deltas,
    /// What `metric_relabel_configs` make of pushed series.
    RelabelledSeries,
    /// Which series a writer has defined.
    KnownSeries,
    /// Labels of series that a writer sends again.
    Definitions,
    Scrapes,
    /// Scrapes that could not be written yet.
    ScrapeBuffer,
    /// Labels of discovered targets.
    Discovery,
    Queries,
    /// Bodies and forms of all requests that are not writes.
    ReadBodies,
    /// Parsed queries and selectors, with their compiled regular expressions.
    Patterns,
    CachedResults,
    /// Summaries of the long windows of repeated queries and rules.
    Summaries,
    /// Open blocks of foreign buckets.
    ForeignBlocks,
    /// What queries and rules have read of blocks, and not yet evaluated. As a part of `Queries`, the reads of a query
    /// would look like other queries to it.
    BlockReads,
    /// What the compactor has read of blocks, and not yet merged or checked.
    Merges,
    /// Queries of rules.
    Rules,
    /// Alerts, and the labels of the series that rules write.
    Alerts,
    /// Alerts that wait for Alertmanagers.
    QueuedAlerts,
    StoredRules,
    Deletions,
    /// Which selectors were used.
    Usage,
}

/// A threshold within the memory limit, which is compared with the usage that the kernel reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    /// 80 %: above it, nothing large starts beside series or scrapes.
    High,
    /// 90 %: above it, the process rejects writes.
    Full,
}

/// The limit of each purpose. The limits add up to more than the process has: a purpose gets its part only while others
/// leave that much free.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemoryPlan {
    role: MemoryRole,
    limit_bytes: Option<usize>,
    parts: [PurposePlan; MemoryPurpose::ALL.len()],
}

/// The plan for one purpose. `usize::MAX` is no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PurposePlan {
    pub(crate) bytes_max: usize,
    pub(crate) reservation_bytes_max: usize,
    /// Bytes that no other purpose can take.
    pub(crate) kept_bytes: usize,
    /// Whether only `bytes_max` limits the purpose, regardless of what other purposes hold.
    pub(crate) is_guaranteed: bool,
    /// Above this mark, large reservations do not grow.
    pub(crate) mark: Option<Mark>,
    pub(crate) share_factor: usize,
}

impl Default for MemoryPlan {
    /// A plan without a limit.
    fn default() -> MemoryPlan {
        MemoryPlan::new(None, MemoryRole::All)
    }
}

impl MemoryPlan {
    pub fn new(limit_bytes: Option<u64>, role: MemoryRole) -> MemoryPlan {
        let limit_bytes = limit_bytes.and_then(|bytes| usize::try_from(bytes).ok());
        MemoryPlan {
            role,
            limit_bytes,
            parts: MemoryPurpose::ALL.map(|purpose| PurposePlan::new(purpose, limit_bytes, role)),
        }
    }

    /// The same plan with another limit for one purpose.
    pub fn with_part(mut self, purpose: MemoryPurpose, bytes_max: usize) -> MemoryPlan {
        let part = &mut self.parts[purpose as usize];
        part.bytes_max = bytes_max;
        part.reservation_bytes_max = bytes_max;
        self
    }

    pub fn role(&self) -> MemoryRole {
        self.role
    }

    pub fn limit_bytes(&self) -> Option<usize> {
        self.limit_bytes
    }

    /// The limit of a purpose; `usize::MAX` if it has none.
    pub fn bytes_max(&self, purpose: MemoryPurpose) -> usize {
        self.part(purpose).bytes_max
    }

    /// The bytes of a purpose that no other purpose can take.
    pub fn kept_bytes(&self, purpose: MemoryPurpose) -> usize {
        self.part(purpose).kept_bytes
    }

    /// Maximum size of the data that one selector of a rule may collect from other systems.
    pub fn rule_selector_bytes_max(&self) -> usize {
        self.bytes_max(MemoryPurpose::Queries) / 4
    }

    /// Whether the role uses memory for this purpose.
    pub fn has(&self, purpose: MemoryPurpose) -> bool {
        use MemoryRole::{All, Compactor, Distributor, Ingester, Querier, Ruler, Scraper, Store};
        let roles: &[MemoryRole] = match purpose {
            MemoryPurpose::Series
            | MemoryPurpose::Metadata
            | MemoryPurpose::Exemplars
            | MemoryPurpose::Batches
            | MemoryPurpose::NewestBatches
            | MemoryPurpose::SeriesNumbers
            | MemoryPurpose::Replay => &[Ingester],
            MemoryPurpose::Writes
            | MemoryPurpose::HeldWrites
            | MemoryPurpose::Deltas
            | MemoryPurpose::RelabelledSeries => &[Distributor, Querier],
            MemoryPurpose::KnownSeries | MemoryPurpose::Definitions => &[Distributor, Querier, Ruler, Scraper],
            MemoryPurpose::Scrapes | MemoryPurpose::ScrapeBuffer | MemoryPurpose::Discovery => &[Scraper],
            MemoryPurpose::Queries => &[Ingester, Querier, Ruler, Scraper, Store],
            MemoryPurpose::ReadBodies
            | MemoryPurpose::Patterns
            | MemoryPurpose::Summaries
            | MemoryPurpose::ForeignBlocks => &[Querier, Ruler],
            MemoryPurpose::CachedResults => &[Querier],
            MemoryPurpose::BlockReads => &[Querier, Ruler, Store],
            MemoryPurpose::Merges => &[Compactor],
            MemoryPurpose::Rules | MemoryPurpose::Alerts | MemoryPurpose::QueuedAlerts | MemoryPurpose::StoredRules => {
                &[Ruler]
            }
            MemoryPurpose::Deletions | MemoryPurpose::Usage => &[Querier, Ruler],
        };
        self.role == All || roles.contains(&self.role)
    }

    pub fn mark_bytes(&self, mark: Mark) -> Option<usize> {
        let percent = match mark {
            Mark::High => 80,
            Mark::Full => 90,
        };
        self.limit_bytes.map(|bytes| bytes / 100 * percent)
    }

    pub(crate) fn part(&self, purpose: MemoryPurpose) -> &PurposePlan {
        &self.parts[purpose as usize]
    }
}

impl PurposePlan {
    fn new(purpose: MemoryPurpose, limit_bytes: Option<usize>, role: MemoryRole) -> PurposePlan {
        let has_series = matches!(role, MemoryRole::All | MemoryRole::Ingester);
        let one_in = |parts: usize| limit_bytes.map_or(usize::MAX, |bytes| bytes / parts);
        let percent = |percent: usize| limit_bytes.map_or(usize::MAX, |bytes| bytes / 100 * percent);
        let queries = percent(if has_series { 25 } else { 70 });
        let writes = one_in(8).min(256 * MIB);
        let bytes_max = match purpose {
            MemoryPurpose::Series => percent(60),
            MemoryPurpose::Metadata | MemoryPurpose::Deletions => one_in(16).max(16 * MIB),
            MemoryPurpose::Exemplars => one_in(8).max(32 * MIB),
            MemoryPurpose::Batches => one_in(16).clamp(4 * MIB, 64 * MIB),
            MemoryPurpose::NewestBatches => one_in(32).clamp(4 * MIB, 32 * MIB),
            MemoryPurpose::SeriesNumbers => one_in(32),
            MemoryPurpose::Replay => one_in(8).clamp(8 * MIB, 256 * MIB),
            MemoryPurpose::Writes | MemoryPurpose::Deltas => writes,
            MemoryPurpose::HeldWrites => writes / 2,
            MemoryPurpose::RelabelledSeries => one_in(16).min(2048 * MIB),
            MemoryPurpose::KnownSeries => one_in(10),
            MemoryPurpose::Definitions => 64 * MIB,
            MemoryPurpose::Scrapes => one_in(if has_series { 32 } else { 16 }).min(512 * MIB),
            MemoryPurpose::ScrapeBuffer => limit_bytes.map_or(1024 * MIB, |_| one_in(if has_series { 16 } else { 4 })),
            MemoryPurpose::Discovery => one_in(if has_series { 4 } else { 2 }),
            MemoryPurpose::Queries | MemoryPurpose::BlockReads => queries,
            MemoryPurpose::ReadBodies => one_in(8).clamp(32 * MIB, 512 * MIB),
            MemoryPurpose::Patterns => one_in(8).max(64 * MIB),
            MemoryPurpose::CachedResults | MemoryPurpose::Summaries => {
                one_in(if has_series { 32 } else { 16 }).min(256 * MIB)
            }
            MemoryPurpose::ForeignBlocks => one_in(8).min(1024 * MIB),
            MemoryPurpose::Merges => one_in(if has_series { 8 } else { 2 }).min(512 * MIB),
            MemoryPurpose::Rules => percent(90),
            MemoryPurpose::Alerts => one_in(if has_series { 4 } else { 2 }).max(32 * MIB),
            MemoryPurpose::QueuedAlerts => one_in(16).max(32 * MIB),
            MemoryPurpose::StoredRules => one_in(if has_series { 8 } else { 4 }).max(32 * MIB),
            MemoryPurpose::Usage => one_in(64).clamp(4 * MIB, 32 * MIB),
        };
        let kept_bytes = match purpose {
            MemoryPurpose::Writes
                if matches!(role, MemoryRole::All | MemoryRole::Distributor | MemoryRole::Querier) =>
            {
                percent(6).min(writes)
            }
            MemoryPurpose::Rules if matches!(role, MemoryRole::All | MemoryRole::Ruler) => percent(4),
            _ => 0,
        };
        // Batches and definitions finish writes that are admitted already. A scrape cannot be repeated, and
        // scrapers send metadata only once.
        let is_guaranteed = matches!(
            purpose,
            MemoryPurpose::Series
                | MemoryPurpose::Metadata
                | MemoryPurpose::Batches
                | MemoryPurpose::Definitions
                | MemoryPurpose::Scrapes
                | MemoryPurpose::Discovery
        );
        // Queries are shed before rules and writes are.
        let mark = match purpose {
            MemoryPurpose::Queries
            | MemoryPurpose::ReadBodies
            | MemoryPurpose::Patterns
            | MemoryPurpose::BlockReads
                if has_series =>
            {
                Some(Mark::High)
            }
            MemoryPurpose::Queries
            | MemoryPurpose::ReadBodies
            | MemoryPurpose::Patterns
            | MemoryPurpose::BlockReads => Some(Mark::Full),
            MemoryPurpose::Rules | MemoryPurpose::Alerts | MemoryPurpose::StoredRules => Some(Mark::Full),
            _ => None,
        };
        PurposePlan {
            bytes_max,
            reservation_bytes_max: if purpose == MemoryPurpose::Rules { queries } else { bytes_max },
            kept_bytes: if limit_bytes.is_some() { kept_bytes } else { 0 },
            is_guaranteed,
            mark,
            share_factor: if purpose == MemoryPurpose::Deltas { 4 } else { SHARE_FACTOR },
        }
    }
}

impl MemoryPurpose {
    /// All purposes, in the order of their declaration.
    pub const ALL: [MemoryPurpose; 30] = [
        MemoryPurpose::Series,
        MemoryPurpose::Metadata,
        MemoryPurpose::Exemplars,
        MemoryPurpose::Batches,
        MemoryPurpose::NewestBatches,
        MemoryPurpose::SeriesNumbers,
        MemoryPurpose::Replay,
        MemoryPurpose::Writes,
        MemoryPurpose::HeldWrites,
        MemoryPurpose::Deltas,
        MemoryPurpose::RelabelledSeries,
        MemoryPurpose::KnownSeries,
        MemoryPurpose::Definitions,
        MemoryPurpose::Scrapes,
        MemoryPurpose::ScrapeBuffer,
        MemoryPurpose::Discovery,
        MemoryPurpose::Queries,
        MemoryPurpose::ReadBodies,
        MemoryPurpose::Patterns,
        MemoryPurpose::CachedResults,
        MemoryPurpose::Summaries,
        MemoryPurpose::ForeignBlocks,
        MemoryPurpose::BlockReads,
        MemoryPurpose::Merges,
        MemoryPurpose::Rules,
        MemoryPurpose::Alerts,
        MemoryPurpose::QueuedAlerts,
        MemoryPurpose::StoredRules,
        MemoryPurpose::Deletions,
        MemoryPurpose::Usage,
    ];

    /// Whether its budget knows what each tenant holds, and holds tenants to shares. Ingesters do that for series.
    pub fn is_by_tenant(self) -> bool {
        matches!(
            self,
            MemoryPurpose::Metadata
                | MemoryPurpose::Exemplars
                | MemoryPurpose::Writes
                | MemoryPurpose::Deltas
                | MemoryPurpose::RelabelledSeries
                | MemoryPurpose::ScrapeBuffer
                | MemoryPurpose::Queries
                | MemoryPurpose::ReadBodies
                | MemoryPurpose::Patterns
                | MemoryPurpose::Rules
                | MemoryPurpose::Alerts
                | MemoryPurpose::QueuedAlerts
                | MemoryPurpose::StoredRules
                | MemoryPurpose::Deletions
                | MemoryPurpose::Usage
        )
    }

    /// The name of its budget in errors, metrics, the status and the manual.
    pub fn name(self) -> &'static str {
        match self {
            MemoryPurpose::Series => "series",
            MemoryPurpose::Metadata => "metadata",
            MemoryPurpose::Exemplars => "exemplars",
            MemoryPurpose::Batches => "batches",
            MemoryPurpose::NewestBatches => "newest_batches",
            MemoryPurpose::SeriesNumbers => "series_numbers",
            MemoryPurpose::Replay => "replay",
            MemoryPurpose::Writes => "writes",
            MemoryPurpose::HeldWrites => "held_writes",
            MemoryPurpose::Deltas => "deltas",
            MemoryPurpose::RelabelledSeries => "relabelled_series",
            MemoryPurpose::KnownSeries => "known_series",
            MemoryPurpose::Definitions => "definitions",
            MemoryPurpose::Scrapes => "scrapes",
            MemoryPurpose::ScrapeBuffer => "scrape_buffer",
            MemoryPurpose::Discovery => "discovery",
            MemoryPurpose::Queries => "queries",
            MemoryPurpose::ReadBodies => "read_bodies",
            MemoryPurpose::Patterns => "patterns",
            MemoryPurpose::CachedResults => "cached_results",
            MemoryPurpose::Summaries => "summaries",
            MemoryPurpose::ForeignBlocks => "foreign_blocks",
            MemoryPurpose::BlockReads => "block_reads",
            MemoryPurpose::Merges => "merges",
            MemoryPurpose::Rules => "rules",
            MemoryPurpose::Alerts => "alerts",
            MemoryPurpose::QueuedAlerts => "queued_alerts",
            MemoryPurpose::StoredRules => "stored_rules",
            MemoryPurpose::Deletions => "deletions",
            MemoryPurpose::Usage => "usage",
        }
    }
}

const _: () = {
    let mut index = 0;
    while index < MemoryPurpose::ALL.len() {
        assert!(MemoryPurpose::ALL[index] as usize == index);
        index += 1;
    }
};
