//! Features: parts of the Raft log, the map and snapshots that older binaries cannot read.
//!
//! A voter that finds an unknown command accepts no more entries. A node that finds an unknown part of the map keeps
//! the map that it has. So everything new belongs to a [`Feature`]. Each node reports with its heartbeats which
//! features it can read. When all nodes can read one, the leader enables it ([`crate::ClusterCommand::EnableFeature`]).
//! From that command on, the Raft log and the map may contain parts of the feature. A map without features has the same
//! bytes as in the oldest binary. Some features also wait until a node requests them ([`Features::ON_DEMAND`]).

use std::fmt;

use crate::identity::name;

/// A cluster-wide feature gate. Its number identifies it in the Raft log, in the map and in messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub enum Feature {
    /// The map records which binary version each node runs.
    NodeVersions = 0,
    /// Rulers evaluate rules: the Raft log and snapshots contain the owners of rule groups, the state of alerts, and
    /// the rule groups that users have created.
    Rules = 1,
    /// Blocks are merged, and series can be deleted. Ingesters must know about merging when they look for their old
    /// blocks.
    Compaction = 2,
    /// Lost members of groups are replaced. Ingesters then copy samples from each other, and append the copies to their
    /// WAL.
    MemberReplacement = 3,
    /// Partitions move between groups, and groups can be drained.
    PartitionMoves = 4,
    /// A deletion has the time of its request, and spares blocks that are imported later. There may be more deletions.
    DatedDeletions = 5,
    /// A spare copies the samples of a group as a learner before it replaces a member. Drained nodes stay out of groups.
    Learners = 6,
    /// Ingesters reject new series at their limits, with a reply that writers must be able to read.
    SeriesLimits = 8,
    /// The map records that multi-tenancy is on. Stored rules and the state of alerts have a tenant.
    Tenants = 9,
    /// The map records which replica owns each HA pair.
    HaPairs = 10,
    /// The bucket may have Parquet blocks, and stores send their chunks as they are.
    ParquetBlocks = 12,
    /// Compactors remove series by `retention_by_series`, and keep blocks for its longest retention.
    RetentionBySeries = 13,
    /// The map records when the cluster got the data of a single process.
    Takeover = 14,
    /// Batches in messages and in the WAL, head snapshots, and Parquet blocks have their compact formats.
    CompactFormats = 15,
    /// Scrapers share targets by job and `instance`, and seed the times of scrapes with the cluster's id. All-in-one
    /// nodes each scrape their own `localhost`.
    StableTargets = 16,
    /// The map records which tenants use only some groups.
    Homes = 17,
    /// The rules API stores more groups, so snapshots are larger. `max_rule_groups` sets the share of a tenant.
    MoreRules = 18,
    /// Rule groups may have `source_tenants`, which rulers must know to evaluate a stored group.
    FederatedRules = 19,
    /// The map records when other groups take the writes of a group without a quorum.
    GroupFailover = 20,
    /// Tokens route series to other tenants. Rulers must know that to hold the alerts of those tenants.
    WriteRouting = 21,
}

impl Feature {
    pub const ALL: [Feature; 20] = [
        Feature::NodeVersions,
        Feature::Rules,
        Feature::Compaction,
        Feature::MemberReplacement,
        Feature::PartitionMoves,
        Feature::DatedDeletions,
        Feature::Learners,
        Feature::SeriesLimits,
        Feature::Tenants,
        Feature::HaPairs,
        Feature::ParquetBlocks,
        Feature::RetentionBySeries,
        Feature::Takeover,
        Feature::CompactFormats,
        Feature::StableTargets,
        Feature::Homes,
        Feature::MoreRules,
        Feature::FederatedRules,
        Feature::GroupFailover,
        Feature::WriteRouting,
    ];

    /// The name in API responses and messages.
    pub fn as_str(self) -> &'static str {
        match self {
            Feature::NodeVersions => "node-versions",
            Feature::Rules => "rules",
            Feature::Compaction => "compaction",
            Feature::MemberReplacement => "member-replacement",
            Feature::PartitionMoves => "partition-moves",
            Feature::DatedDeletions => "dated-deletions",
            Feature::SeriesLimits => "series-limits",
            Feature::Learners => "learners",
            Feature::Tenants => "tenants",
            Feature::HaPairs => "ha-pairs",
            Feature::ParquetBlocks => "parquet-blocks",
            Feature::RetentionBySeries => "retention-by-series",
            Feature::Takeover => "takeover",
            Feature::CompactFormats => "compact-formats",
            Feature::StableTargets => "stable-targets",
            Feature::Homes => "homes",
            Feature::MoreRules => "more-rules",
            Feature::FederatedRules => "federated-rules",
            Feature::GroupFailover => "group-failover",
            Feature::WriteRouting => "write-routing",
        }
    }

    /// The feature with this number. `None` if this binary is older than the feature.
    pub fn from_number(number: u8) -> Option<Feature> {
        Feature::ALL.into_iter().find(|feature| *feature as u8 == number)
    }
}

impl fmt::Display for Feature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A set of features has 64 bits.
const _: () = assert!(Feature::ALL.len() <= 64);

/// A set of features. The set of another binary may contain features that this binary does not know.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Features(u64);

impl Features {
    /// All features that this binary can read.
    pub const ALL: Features = {
        let mut all = Features(0);
        let mut i = 0;
        while i < Feature::ALL.len() {
            all = all.with(Feature::ALL[i]);
            i += 1;
        }
        all
    };

    /// Features that are enabled only when the tenants file or a flag of a node needs them, when stored rules need more
    /// capacity, or when the cluster has a second group.
    pub const ON_DEMAND: Features = Features(0)
        .with(Feature::Tenants)
        .with(Feature::HaPairs)
        .with(Feature::ParquetBlocks)
        .with(Feature::RetentionBySeries)
        .with(Feature::MoreRules)
        .with(Feature::FederatedRules)
        .with(Feature::Takeover)
        .with(Feature::Homes)
        .with(Feature::GroupFailover)
        .with(Feature::WriteRouting);

    /// Features that every role relies on. The leader and a single process enable them at once, because the last release reads them.
    pub const REQUIRED: Features = Features(0)
        .with(Feature::NodeVersions)
        .with(Feature::Rules)
        .with(Feature::Compaction)
        .with(Feature::MemberReplacement)
        .with(Feature::PartitionMoves)
        .with(Feature::DatedDeletions)
        .with(Feature::Learners)
        .with(Feature::SeriesLimits)
        .with(Feature::CompactFormats)
        .with(Feature::StableTargets);

    /// Features that are enabled without a request, once all nodes can read them.
    pub const AUTOMATIC: Features = Features::ALL.except(Features::ON_DEMAND);

    pub const fn from_bits(bits: u64) -> Features {
        Features(bits)
    }

    /// One bit for each feature, the lowest for number 0.
    pub const fn bits(self) -> u64 {
        self.0
    }

    /// Adds a feature.
    #[must_use]
    pub const fn with(self, feature: Feature) -> Features {
        Features(self.0 | 1 << feature as u8)
    }

    pub const fn contains(self, feature: Feature) -> bool {
        self.0 & (1 << feature as u8) != 0
    }

    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    #[must_use]
    pub const fn union(self, other: Features) -> Features {
        Features(self.0 | other.0)
    }

    /// The features that are not in `other`.
    #[must_use]
    pub const fn except(self, other: Features) -> Features {
        Features(self.0 & !other.0)
    }

    /// The features that this binary knows, by number.
    pub fn iter(self) -> impl Iterator<Item = Feature> {
        Feature::ALL.into_iter().filter(move |feature| self.contains(*feature))
    }
}

impl fmt::Debug for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for number in (0..64_u8).filter(|number| self.0 & (1 << number) != 0) {
            match Feature::from_number(number) {
                Some(feature) => write!(f, "{separator}{feature}")?,
                None => write!(f, "{separator}feature {number}")?,
            }
            separator = ", ";
        }
        Ok(())
    }
}

name!(
    /// The version of a binary: `a-zA-Z0-9.+-`, at most 64 bytes.
    BinaryVersion,
    64,
    |b| b.is_ascii_alphanumeric() || b".+-".contains(&b)
);

impl BinaryVersion {
    /// Whether it is a release before [`OLDEST_PEER_VERSION`].
    pub fn is_unsupported(&self) -> bool {
        let numbers = |text: &str| Vec::from_iter(text.split('.').take(2).map(|number| number.parse::<u32>().ok()));
        numbers(self.as_str()) < numbers(OLDEST_PEER_VERSION)
    }
}

/// The oldest release that can run in a cluster with this version. Older clusters upgrade one release at a time, or with a full stop.
pub const OLDEST_PEER_VERSION: &str = "0.9";

/// The binary of a node, as the node reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeBinary {
    pub version: Option<BinaryVersion>,
    /// The features that the binary can read.
    pub reads: Features,
}

impl NodeBinary {
    pub fn this() -> NodeBinary {
        NodeBinary { version: BinaryVersion::new(env!("CARGO_PKG_VERSION")), reads: Features::ALL }
    }

    /// Whether it is [`OLDEST_PEER_VERSION`] or newer. That release is the first that reads this feature.
    pub fn is_supported(&self) -> bool {
        self.reads.contains(Feature::GroupFailover)
    }
}

/// What a node reports about its tenants file. A node without the file reports the default value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TenantsReport {
    /// The features that the file needs.
    pub wanted: Features,
    /// Checksum of the active tenants file. Zero without a file.
    pub checksum: u64,
}

/// What the leader knows about the tenants files of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TenantsNews {
    /// Some of the distinct checksums that nodes report, or the only one.
    pub checksums: Vec<u64>,
    /// Whether a file enables tenants. `None` if that depends on a node that has not reported yet.
    pub are_enabled: Option<bool>,
}

/// The component of a node that holds the tenants file.
pub trait TenantsReporter: Send + Sync {
    fn report(&self) -> TenantsReport;

    /// Called with each reply to a heartbeat.
    fn on_news(&self, news: TenantsNews);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_feature_is_known_by_its_number() {
        assert!(Feature::ALL.is_sorted(), "the parts of the map are written in this order");
        for feature in Feature::ALL {
            assert_eq!(Feature::from_number(feature as u8), Some(feature));
            assert!(Features::ALL.contains(feature));
        }
        assert_eq!(Feature::from_number(63), None);
        assert_eq!(Features::ALL.bits().count_ones() as usize, Feature::ALL.len());
    }

    #[test]
    fn a_set_names_what_this_program_does_not_know_by_its_number() {
        let set = Features::default().with(Feature::NodeVersions);
        assert_eq!(set.to_string(), "node-versions");
        let more = Features::from_bits(set.bits() | 1 << 63);
        assert_eq!(more.to_string(), "node-versions, feature 63");
        assert_eq!((more.except(set).to_string(), set.except(more).is_empty()), ("feature 63".to_owned(), true));
        assert!(NodeBinary::this().version.is_some() && NodeBinary::default().reads.is_empty());
    }
}
