//! How each role divides `--memory.limit`.

use crate::SHARE_FACTOR;

const MIB: usize = 1 << 20;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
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
pub enum Purpose {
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
    role: Role,
    limit_bytes: Option<usize>,
    parts: [Part; Purpose::ALL.len()],
}

/// The plan for one purpose. `usize::MAX` is no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Part {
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
        MemoryPlan::new(None, Role::All)
    }
}

impl MemoryPlan {
    pub fn new(limit_bytes: Option<u64>, role: Role) -> MemoryPlan {
        let limit_bytes = limit_bytes.and_then(|bytes| usize::try_from(bytes).ok());
        MemoryPlan { role, limit_bytes, parts: Purpose::ALL.map(|purpose| Part::of(purpose, limit_bytes, role)) }
    }

    /// The same plan with another limit for one purpose.
    pub fn with_part(mut self, purpose: Purpose, bytes_max: usize) -> MemoryPlan {
        let part = &mut self.parts[purpose as usize];
        part.bytes_max = bytes_max;
        part.reservation_bytes_max = bytes_max;
        self
    }

    pub fn role(&self) -> Role {
        self.role
    }

    pub fn limit_bytes(&self) -> Option<usize> {
        self.limit_bytes
    }

    /// The limit of a purpose; `usize::MAX` if it has none.
    pub fn bytes_max(&self, purpose: Purpose) -> usize {
        self.part(purpose).bytes_max
    }

    /// The bytes of a purpose that no other purpose can take.
    pub fn kept_bytes(&self, purpose: Purpose) -> usize {
        self.part(purpose).kept_bytes
    }

    /// Maximum size of the data that one selector of a rule may collect from other systems.
    pub fn rule_selector_bytes_max(&self) -> usize {
        self.bytes_max(Purpose::Queries) / 4
    }

    /// Whether the role uses memory for this purpose.
    pub fn has(&self, purpose: Purpose) -> bool {
        use Role::{All, Compactor, Distributor, Ingester, Querier, Ruler, Scraper, Store};
        let roles: &[Role] = match purpose {
            Purpose::Series
            | Purpose::Metadata
            | Purpose::Exemplars
            | Purpose::Batches
            | Purpose::NewestBatches
            | Purpose::SeriesNumbers
            | Purpose::Replay => &[Ingester],
            Purpose::Writes | Purpose::HeldWrites | Purpose::Deltas | Purpose::RelabelledSeries => {
                &[Distributor, Querier]
            }
            Purpose::KnownSeries | Purpose::Definitions => &[Distributor, Querier, Ruler, Scraper],
            Purpose::Scrapes | Purpose::ScrapeBuffer | Purpose::Discovery => &[Scraper],
            Purpose::Queries => &[Ingester, Querier, Store],
            Purpose::ReadBodies | Purpose::Patterns | Purpose::Summaries | Purpose::ForeignBlocks => &[Querier, Ruler],
            Purpose::CachedResults => &[Querier],
            Purpose::BlockReads => &[Querier, Ruler, Store],
            Purpose::Merges => &[Compactor],
            Purpose::Rules | Purpose::Alerts | Purpose::QueuedAlerts | Purpose::StoredRules => &[Ruler],
            Purpose::Deletions | Purpose::Usage => &[Querier, Ruler],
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

    pub(crate) fn part(&self, purpose: Purpose) -> &Part {
        &self.parts[purpose as usize]
    }
}

impl Part {
    fn of(purpose: Purpose, limit_bytes: Option<usize>, role: Role) -> Part {
        let has_series = matches!(role, Role::All | Role::Ingester);
        let one_in = |parts: usize| limit_bytes.map_or(usize::MAX, |bytes| bytes / parts);
        let percent = |percent: usize| limit_bytes.map_or(usize::MAX, |bytes| bytes / 100 * percent);
        let queries = percent(if has_series { 25 } else { 70 });
        let writes = one_in(8).min(256 * MIB);
        let bytes_max = match purpose {
            Purpose::Series => percent(60),
            Purpose::Metadata | Purpose::Deletions => one_in(16).max(16 * MIB),
            Purpose::Exemplars => one_in(8).max(32 * MIB),
            Purpose::Batches => one_in(16).clamp(4 * MIB, 64 * MIB),
            Purpose::NewestBatches => one_in(32).clamp(4 * MIB, 32 * MIB),
            Purpose::SeriesNumbers => one_in(32),
            Purpose::Replay => one_in(8).clamp(8 * MIB, 256 * MIB),
            Purpose::Writes | Purpose::Deltas => writes,
            Purpose::HeldWrites => writes / 2,
            Purpose::RelabelledSeries => one_in(16).min(2048 * MIB),
            Purpose::KnownSeries => one_in(10),
            Purpose::Definitions => 64 * MIB,
            Purpose::Scrapes => one_in(if has_series { 32 } else { 16 }).min(512 * MIB),
            Purpose::ScrapeBuffer => limit_bytes.map_or(1024 * MIB, |_| one_in(if has_series { 16 } else { 4 })),
            Purpose::Discovery => one_in(if has_series { 4 } else { 2 }),
            Purpose::Queries | Purpose::BlockReads => queries,
            Purpose::ReadBodies => one_in(8).clamp(32 * MIB, 512 * MIB),
            Purpose::Patterns => one_in(8).max(64 * MIB),
            Purpose::CachedResults | Purpose::Summaries => one_in(if has_series { 32 } else { 16 }).min(256 * MIB),
            Purpose::ForeignBlocks => one_in(8).min(1024 * MIB),
            Purpose::Merges => one_in(if has_series { 8 } else { 2 }).min(512 * MIB),
            Purpose::Rules => percent(90),
            Purpose::Alerts => one_in(if has_series { 4 } else { 2 }).max(32 * MIB),
            Purpose::QueuedAlerts => one_in(16).max(32 * MIB),
            Purpose::StoredRules => one_in(if has_series { 8 } else { 4 }).max(32 * MIB),
            Purpose::Usage => one_in(64).clamp(4 * MIB, 32 * MIB),
        };
        let kept_bytes = match purpose {
            Purpose::Writes if matches!(role, Role::All | Role::Distributor | Role::Querier) => percent(6).min(writes),
            Purpose::Rules if matches!(role, Role::All | Role::Ruler) => percent(4),
            _ => 0,
        };
        // Batches and definitions finish writes that are admitted already. A scrape cannot be repeated, and
        // scrapers send metadata only once.
        let is_guaranteed = matches!(
            purpose,
            Purpose::Series
                | Purpose::Metadata
                | Purpose::Batches
                | Purpose::Definitions
                | Purpose::Scrapes
                | Purpose::Discovery
        );
        // Queries are shed before rules and writes are.
        let mark = match purpose {
            Purpose::Queries | Purpose::ReadBodies | Purpose::Patterns | Purpose::BlockReads if has_series => {
                Some(Mark::High)
            }
            Purpose::Queries | Purpose::ReadBodies | Purpose::Patterns | Purpose::BlockReads => Some(Mark::Full),
            Purpose::Rules | Purpose::Alerts | Purpose::StoredRules => Some(Mark::Full),
            _ => None,
        };
        Part {
            bytes_max,
            reservation_bytes_max: if purpose == Purpose::Rules { queries } else { bytes_max },
            kept_bytes: if limit_bytes.is_some() { kept_bytes } else { 0 },
            is_guaranteed,
            mark,
            share_factor: if purpose == Purpose::Deltas { 4 } else { SHARE_FACTOR },
        }
    }
}

impl Purpose {
    /// All purposes, in the order of their declaration.
    pub const ALL: [Purpose; 30] = [
        Purpose::Series,
        Purpose::Metadata,
        Purpose::Exemplars,
        Purpose::Batches,
        Purpose::NewestBatches,
        Purpose::SeriesNumbers,
        Purpose::Replay,
        Purpose::Writes,
        Purpose::HeldWrites,
        Purpose::Deltas,
        Purpose::RelabelledSeries,
        Purpose::KnownSeries,
        Purpose::Definitions,
        Purpose::Scrapes,
        Purpose::ScrapeBuffer,
        Purpose::Discovery,
        Purpose::Queries,
        Purpose::ReadBodies,
        Purpose::Patterns,
        Purpose::CachedResults,
        Purpose::Summaries,
        Purpose::ForeignBlocks,
        Purpose::BlockReads,
        Purpose::Merges,
        Purpose::Rules,
        Purpose::Alerts,
        Purpose::QueuedAlerts,
        Purpose::StoredRules,
        Purpose::Deletions,
        Purpose::Usage,
    ];

    /// Whether its budget knows what each tenant holds, and holds tenants to shares. Ingesters do that for series.
    pub fn is_by_tenant(self) -> bool {
        matches!(
            self,
            Purpose::Metadata
                | Purpose::Exemplars
                | Purpose::Writes
                | Purpose::Deltas
                | Purpose::RelabelledSeries
                | Purpose::ScrapeBuffer
                | Purpose::Queries
                | Purpose::ReadBodies
                | Purpose::Patterns
                | Purpose::Rules
                | Purpose::Alerts
                | Purpose::QueuedAlerts
                | Purpose::StoredRules
                | Purpose::Deletions
                | Purpose::Usage
        )
    }

    /// The name of its budget in errors, metrics, the status and the manual.
    pub fn name(self) -> &'static str {
        match self {
            Purpose::Series => "series",
            Purpose::Metadata => "metadata",
            Purpose::Exemplars => "exemplars",
            Purpose::Batches => "batches",
            Purpose::NewestBatches => "newest_batches",
            Purpose::SeriesNumbers => "series_numbers",
            Purpose::Replay => "replay",
            Purpose::Writes => "writes",
            Purpose::HeldWrites => "held_writes",
            Purpose::Deltas => "deltas",
            Purpose::RelabelledSeries => "relabelled_series",
            Purpose::KnownSeries => "known_series",
            Purpose::Definitions => "definitions",
            Purpose::Scrapes => "scrapes",
            Purpose::ScrapeBuffer => "scrape_buffer",
            Purpose::Discovery => "discovery",
            Purpose::Queries => "queries",
            Purpose::ReadBodies => "read_bodies",
            Purpose::Patterns => "patterns",
            Purpose::CachedResults => "cached_results",
            Purpose::Summaries => "summaries",
            Purpose::ForeignBlocks => "foreign_blocks",
            Purpose::BlockReads => "block_reads",
            Purpose::Merges => "merges",
            Purpose::Rules => "rules",
            Purpose::Alerts => "alerts",
            Purpose::QueuedAlerts => "queued_alerts",
            Purpose::StoredRules => "stored_rules",
            Purpose::Deletions => "deletions",
            Purpose::Usage => "usage",
        }
    }
}

const _: () = {
    let mut index = 0;
    while index < Purpose::ALL.len() {
        assert!(Purpose::ALL[index] as usize == index);
        index += 1;
    }
};
