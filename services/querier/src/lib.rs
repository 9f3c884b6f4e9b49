//! The querier serves PromQL queries and the Prometheus HTTP API over any `Queryable`.

mod api;
mod cardinality;
#[doc(hidden)]
pub mod fuzzing;
mod metrics;
mod node_call;
mod rulers;
mod rules_api;
mod scrapers;
mod sources;
mod usage_keeper;

pub use api::{Api, ApiOptions, ApiSources, QueryListsService, RemoteReadLimits, process_routes, reject_queries};
pub use rulers::ClusterRules;
pub use rules_api::ClusterRulesApi;
pub use scrapers::ClusterScrapers;
pub use sources::{
    ActiveTarget, AdminError, Administration, AlertmanagerUrls, BuildInfo, DroppedTarget, ExemplarSource, Lifecycle,
    MetadataFilter, MetadataSource, NextScrape, NextScrapeRequest, Notification, ProcessSource, PublicSettings,
    Ranking, Readiness, ReplyLimits, RuleFilter, RuleSource, RulerStatus, RuntimeInfo, SnapshotHead, StatusSource,
    TargetFilter, TargetHealth, TargetMetadata, TargetSource, TargetsSnapshot, TsdbStatus, WalReplay, WithWarnings,
};
pub use usage_keeper::UsageKeeper;
