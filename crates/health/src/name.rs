//! The kinds of problems.

use std::cmp::Ordering;
use std::fmt;

macro_rules! problem_names {
    ($($name:ident,)*) => {
        /// The kind of a problem. With the prefix `Narthex`, it is the name of the alert and of its runbook.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum ProblemName {
            $($name,)*
            /// A problem reported by a node of another version, with its full name.
            Unknown(String),
        }

        impl ProblemName {
            pub const KNOWN: &[ProblemName] = &[$(ProblemName::$name,)*];

            pub fn as_str(&self) -> &str {
                match self {
                    $(ProblemName::$name => concat!("Narthex", stringify!($name)),)*
                    ProblemName::Unknown(name) => name,
                }
            }
        }
    };
}

problem_names! {
    AlertsHeld,
    AllSeriesDropped,
    BacklogAccepted,
    BlocksDamaged,
    BlocksWithoutOwner,
    BucketStateOutdated,
    BucketUnfit,
    BucketUnreachable,
    CertificateExpiring,
    CertificateRejected,
    ClockNotSettled,
    ClockWrong,
    ClusterIncomplete,
    ClusterNotAdopted,
    ConfigRejected,
    ConfigurationDiffers,
    ConnectionsExhausted,
    ConversionStopped,
    DeletionNotErased,
    DeletionWaits,
    DirectoryPutBack,
    DiscoveryFailing,
    EndpointFailing,
    FlagWithoutEffect,
    ForeignBucketUnreadable,
    ForeignSourceUnmapped,
    GroupChanging,
    GroupNotRepaired,
    GroupWithoutQuorum,
    HomeFull,
    IngestersIdle,
    LocalBucket,
    LogFailing,
    MapNotRestored,
    MetadataDropped,
    NoLeader,
    NodeDown,
    NodeNameShared,
    NodesOfOtherCluster,
    NodesUnreachable,
    NotificationsFailing,
    OutOfMemory,
    PairDiscardsSite,
    PairLabelCollision,
    ParquetCheckFailed,
    PresentClosed,
    ProcessStalled,
    PrometheusDataNotImported,
    QueriesOverloaded,
    RaftLogFailing,
    RaftLogSlow,
    RangeClosedTwice,
    RemoteWriteFailing,
    RemoteWriteLosesSamples,
    RemovalWaiting,
    RemovedTokenInUse,
    RetentionShortened,
    RetentionSuspended,
    RoleDown,
    RoleFull,
    RulesFailing,
    RulesLackData,
    RulesMissed,
    SamplesLost,
    SamplesRejected,
    ScraperUnreachable,
    ScrapesLost,
    SeriesMixed,
    SeriesNearLimit,
    SeriesRefused,
    SeriesRetentionShortened,
    SeriesRetentionUnused,
    SettingWithoutEffect,
    SiteClockSkewed,
    SiteOverdue,
    SitesNotWatched,
    SourceNotGranted,
    SourceTenantsExposed,
    Takeover,
    TargetsUnscraped,
    TaskFailing,
    TaskRestarted,
    TenantHeaderIgnored,
    TenantJobMissing,
    TenantNearLimit,
    TenantRateLimited,
    TenantRulesNotLoaded,
    TenantsFileDiffers,
    TenantsFileMissing,
    TenantsFileRejected,
    TenantsFileWaiting,
    TracesNotSent,
    UploadSlow,
    VoterBehind,
    WindowLong,
    WindowShortened,
    WritesOverloaded,
    WrongBucket,
}

impl ProblemName {
    pub fn from_name(name: &str) -> ProblemName {
        let known = ProblemName::KNOWN.iter().find(|known| known.as_str() == name);
        known.cloned().unwrap_or_else(|| ProblemName::Unknown(name.to_owned()))
    }

    /// Whether the cause lies in something that nodes have in common: a file, a tenant, a sender, the bucket or another
    /// system. All reports of such a problem are one problem and one alert.
    pub(crate) fn is_shared(&self) -> bool {
        use ProblemName::*;
        match self {
            BlocksDamaged
            | BucketStateOutdated
            | BucketUnfit
            | BucketUnreachable
            | ClusterNotAdopted
            | ConfigRejected
            | ConversionStopped
            | DiscoveryFailing
            | EndpointFailing
            | FlagWithoutEffect
            | ForeignBucketUnreadable
            | ForeignSourceUnmapped
            | HomeFull
            | MapNotRestored
            | MetadataDropped
            | NodeNameShared
            | NotificationsFailing
            | PairDiscardsSite
            | PairLabelCollision
            | RemovedTokenInUse
            | RetentionSuspended
            | RoleFull
            | SamplesRejected
            | SeriesMixed
            | SeriesRefused
            | SettingWithoutEffect
            | SiteClockSkewed
            | SiteOverdue
            | SitesNotWatched
            | SourceNotGranted
            | SourceTenantsExposed
            | TenantHeaderIgnored
            | TenantJobMissing
            | TenantNearLimit
            | TenantRateLimited
            | TenantRulesNotLoaded
            | TenantsFileMissing
            | TenantsFileRejected
            | TenantsFileWaiting
            | TracesNotSent
            | WindowLong => true,
            AlertsHeld
            | AllSeriesDropped
            | BacklogAccepted
            | BlocksWithoutOwner
            | CertificateExpiring
            | CertificateRejected
            | ClockNotSettled
            | ClockWrong
            | ClusterIncomplete
            | ConfigurationDiffers
            | ConnectionsExhausted
            | DeletionNotErased
            | DeletionWaits
            | DirectoryPutBack
            | GroupChanging
            | GroupNotRepaired
            | GroupWithoutQuorum
            | IngestersIdle
            | LocalBucket
            | LogFailing
            | NoLeader
            | NodeDown
            | NodesOfOtherCluster
            | NodesUnreachable
            | OutOfMemory
            | ParquetCheckFailed
            | PresentClosed
            | ProcessStalled
            | PrometheusDataNotImported
            | QueriesOverloaded
            | RaftLogFailing
            | RaftLogSlow
            | RangeClosedTwice
            | RemoteWriteFailing
            | RemoteWriteLosesSamples
            | RemovalWaiting
            | RetentionShortened
            | RoleDown
            | RulesFailing
            | RulesLackData
            | RulesMissed
            | SamplesLost
            | ScraperUnreachable
            | ScrapesLost
            | SeriesNearLimit
            | SeriesRetentionShortened
            | SeriesRetentionUnused
            | Takeover
            | TargetsUnscraped
            | TaskFailing
            | TaskRestarted
            | TenantsFileDiffers
            | UploadSlow
            | VoterBehind
            | WindowShortened
            | WritesOverloaded
            | WrongBucket
            | Unknown(_) => false,
        }
    }
}

impl fmt::Display for ProblemName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// Alphabetical, so that nodes of all versions sort a list alike.
impl Ord for ProblemName {
    fn cmp(&self, other: &ProblemName) -> Ordering {
        self.as_str().cmp(other.as_str())
    }
}

impl PartialOrd for ProblemName {
    fn partial_cmp(&self, other: &ProblemName) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Lets tests spell out the released names.
impl PartialEq<&str> for ProblemName {
    fn eq(&self, name: &&str) -> bool {
        self.as_str() == *name
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_and_unknown_names_are_kept() {
        assert_eq!(ProblemName::from_name("NarthexNoLeader"), ProblemName::NoLeader);
        assert_eq!(ProblemName::from_name("NarthexOfALaterVersion").as_str(), "NarthexOfALaterVersion");
    }
}
