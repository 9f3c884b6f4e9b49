//! Fixed tables by problem name: titles, effects, and which problem explains which. A problem that no other explains
//! is its own root cause.

use cluster::Role;
use health::ProblemName::{self, *};
use health::{Problem, Severity};

use crate::summary::ClusterService::{self, Alerting, Queries, Writes};
use crate::summary::ServiceHealth::{self, Degraded, Failing};

/// The problems that report missing nodes. Of those with the worst severity, the first gives the advice.
pub(crate) const NODE_FAILURES: [ProblemName; 6] =
    [NoLeader, GroupWithoutQuorum, RoleDown, GroupNotRepaired, NodeDown, NodesUnreachable];

/// The problems that take a replica or a voter out of service.
pub(crate) const REMOVE_REDUNDANCY: [ProblemName; 8] = [
    ClusterIncomplete,
    GroupNotRepaired,
    NodesUnreachable,
    LogFailing,
    OutOfMemory,
    RaftLogFailing,
    ProcessStalled,
    VoterBehind,
];

/// The problems with which a voter is up, but does not count towards the Raft quorum.
pub(crate) const DISABLE_VOTER: [ProblemName; 2] = [RaftLogFailing, VoterBehind];

/// Each consequence with its possible causes, the most likely first. A cause has its own row, if any, further up, so there
/// is no cycle.
pub(crate) const CAUSES: &[(ProblemName, &[ProblemName])] = &[
    (ClusterIncomplete, &[MapNotRestored, NodesOfOtherCluster]),
    (RaftLogFailing, &[LogFailing]),
    (NoLeader, &[RaftLogFailing, RaftLogSlow]),
    (NodesUnreachable, &[ProcessStalled]),
    (ScraperUnreachable, &[NodesUnreachable, ProcessStalled]),
    (GroupWithoutQuorum, &[NoLeader]),
    (GroupNotRepaired, &[LogFailing, OutOfMemory, NodesUnreachable, GroupWithoutQuorum, NoLeader]),
    (VoterBehind, &[RaftLogFailing, RaftLogSlow, NodesUnreachable]),
    (WritesOverloaded, &[GroupWithoutQuorum, LogFailing]),
    (ScrapesLost, &[GroupWithoutQuorum, LogFailing, NodesUnreachable]),
    (QueriesOverloaded, &[GroupWithoutQuorum]),
    (
        RulesLackData,
        &[
            GroupWithoutQuorum,
            NoLeader,
            ClusterIncomplete,
            RoleDown,
            NodesUnreachable,
            LogFailing,
            OutOfMemory,
            BucketUnreachable,
        ],
    ),
    (RulesFailing, &[SourceNotGranted]),
    (RulesMissed, &[RulesLackData, GroupWithoutQuorum, NoLeader]),
    (SiteOverdue, &[GroupWithoutQuorum, NoLeader]),
    (AlertsHeld, &[GroupWithoutQuorum, NoLeader, SiteClockSkewed, PairDiscardsSite]),
    (DeletionWaits, &[GroupWithoutQuorum, GroupNotRepaired]),
    (UploadSlow, &[BucketUnreachable]),
    (BucketStateOutdated, &[BucketUnreachable, WrongBucket]),
    (SeriesNearLimit, &[SeriesRefused]),
    (ConfigurationDiffers, &[ConfigRejected]),
    (TenantsFileDiffers, &[TenantsFileRejected]),
    (TargetsUnscraped, &[DiscoveryFailing, ConfigurationDiffers]),
];

/// What a warning or critical problem does to the services. A lost quorum is derived from the groups instead.
pub(crate) fn effects(problem: &Problem) -> &'static [(ClusterService, ServiceHealth)] {
    match &problem.name {
        ClusterIncomplete | MapNotRestored => &[(Writes, Failing), (Queries, Failing), (Alerting, Failing)],
        RoleDown => match Role::from_name(&problem.subject) {
            Some(Role::Querier) => &[(Queries, Failing)],
            Some(Role::Store) => &[(Queries, Degraded), (Alerting, Degraded)],
            Some(Role::Scraper) => &[(Writes, Degraded), (Alerting, Degraded)],
            Some(Role::Distributor) => &[(Writes, Degraded)],
            Some(Role::Compactor | Role::Ingester | Role::Ruler) | None => &[],
        },
        NodesUnreachable | ProcessStalled if problem.severity == Severity::Critical => {
            &[(Writes, Degraded), (Queries, Degraded), (Alerting, Degraded)]
        }
        CertificateExpiring if problem.severity == Severity::Critical => {
            &[(Writes, Degraded), (Queries, Degraded), (Alerting, Degraded)]
        }
        ConnectionsExhausted | TenantsFileMissing => &[(Writes, Degraded), (Queries, Degraded)],
        ClockWrong | NodesOfOtherCluster if problem.severity == Severity::Critical => &[(Queries, Degraded)],
        PresentClosed => &[(Writes, Failing)],
        LogFailing
        | OutOfMemory
        | WritesOverloaded
        | SeriesRefused
        | SamplesRejected
        | AllSeriesDropped
        | RemovedTokenInUse
        | PairDiscardsSite
        | PairLabelCollision
        | DiscoveryFailing
        | RemoteWriteFailing
        | RemoteWriteLosesSamples
        | SeriesMixed
        | TenantRateLimited
        | TargetsUnscraped => &[(Writes, Degraded)],
        // The warning is about a job that does not exist.
        TenantJobMissing if problem.severity == Severity::Critical => &[(Writes, Degraded)],
        BucketUnreachable
        | WrongBucket
        | QueriesOverloaded
        | BlocksDamaged
        | EndpointFailing
        | ForeignBucketUnreadable
        | ForeignSourceUnmapped => &[(Queries, Degraded)],
        NotificationsFailing if !problem.facts.has_fallback => &[(Alerting, Failing)],
        NotificationsFailing | RulesLackData | RulesFailing | RulesMissed | TenantRulesNotLoaded | AlertsHeld
        | SourceNotGranted | SiteClockSkewed => &[(Alerting, Degraded)],
        // The summary calls a service unknown that has no other finding.
        ProblemName::Unknown(_) => &[],
        // The quorums and the fault tolerance of the summary show these.
        GroupChanging | GroupNotRepaired | GroupWithoutQuorum | NoLeader | NodeDown | NodesUnreachable
        | ProcessStalled | RaftLogFailing | RaftLogSlow | ScraperUnreachable | VoterBehind => &[],
        // Risks, past events, settings and background work.
        BacklogAccepted
        | BlocksWithoutOwner
        | BucketStateOutdated
        | BucketUnfit
        | CertificateExpiring
        | CertificateRejected
        | ClockNotSettled
        | ClockWrong
        | ClusterNotAdopted
        | ConfigRejected
        | ConfigurationDiffers
        | ConversionStopped
        | DeletionNotErased
        | DeletionWaits
        | DirectoryPutBack
        | FlagWithoutEffect
        | HomeFull
        | IngestersIdle
        | LocalBucket
        | MetadataDropped
        | NodeNameShared
        | NodesOfOtherCluster
        | ParquetCheckFailed
        | PrometheusDataNotImported
        | RangeClosedTwice
        | RemovalWaiting
        | RetentionShortened
        | RetentionSuspended
        | RoleFull
        | SamplesLost
        | ScrapesLost
        | SeriesNearLimit
        | SeriesRetentionShortened
        | SeriesRetentionUnused
        | SettingWithoutEffect
        | SiteOverdue
        | SitesNotWatched
        | SourceTenantsExposed
        | Takeover
        | TaskFailing
        | TaskRestarted
        | TenantHeaderIgnored
        | TenantJobMissing
        | TenantNearLimit
        | TenantsFileDiffers
        | TenantsFileRejected
        | TenantsFileWaiting
        | TracesNotSent
        | UploadSlow
        | WindowLong
        | WindowShortened => &[],
    }
}

/// Whether the node with this problem acknowledges no writes.
pub(crate) fn rejects_writes(problem: &Problem) -> bool {
    [LogFailing, OutOfMemory].contains(&problem.name) && problem.severity == Severity::Critical
}

pub(crate) fn title(problem: &Problem) -> String {
    let title = match &problem.name {
        RoleDown => return format!("No {} is up", problem.subject),
        NoLeader => "No Raft leader",
        GroupWithoutQuorum if problem.facts.has_fallback => "A group has failed over",
        GroupWithoutQuorum => "A group has no quorum",
        GroupNotRepaired => "A group is degraded",
        LogFailing => "WAL writes fail",
        BucketUnreachable => "Object storage is unreachable",
        BlocksDamaged => "Corrupt blocks",
        ClockWrong => "Clock skew",
        PairDiscardsSite => "HA deduplication discards a site",
        PairLabelCollision => "A metric has its own HA cluster label",
        SourceNotGranted => "A source tenant has no grant",
        WindowShortened => "The out-of-order window is shortened",
        RoleFull => "A role is near its capacity",
        SeriesRefused => "Series limit reached",
        name => return words(name.as_str()),
    };
    title.to_owned()
}

/// The impact of a problem for users. Replaces the descriptions that quote raw errors or internal IDs.
pub(crate) fn impact(problem: &Problem) -> String {
    let group = problem.facts.group.map_or("further groups".to_owned(), |group| format!("group {group}"));
    match &problem.name {
        GroupWithoutQuorum if problem.facts.has_fallback => {
            format!("Other groups take the writes of {group}. Query results can be incomplete.")
        }
        GroupWithoutQuorum => format!("Writes to {group} fail, and query results are incomplete."),
        GroupNotRepaired => format!("One more failure in {group} can stop writes."),
        NoLeader => "Without a Raft leader, nothing fails over and new alerts may not fire.".to_owned(),
        LogFailing => "The affected nodes cannot store samples.".to_owned(),
        BucketUnreachable => "Uploads wait, so memory grows. Queries of older data may be incomplete.".to_owned(),
        RulesLackData => "The alerts of the affected rules neither fire nor resolve.".to_owned(),
        NotificationsFailing => format!("Alerts do not reach {}.", problem.subject),
        _ => problem.description.clone(),
    }
}

/// Turns `NarthexConfigRejected` into `Config rejected`.
fn words(name: &str) -> String {
    let mut text = String::new();
    for letter in name.trim_start_matches("Narthex").chars() {
        if letter.is_ascii_uppercase() && !text.is_empty() {
            text.extend([' ', letter.to_ascii_lowercase()]);
        } else {
            text.push(letter);
        }
    }
    text
}
