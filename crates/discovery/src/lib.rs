//! Finds targets: in the configuration, in files, over HTTP, and in Kubernetes, Consul, Nomad, Eureka, Docker, DNS,
//! ZooKeeper, Marathon, Kuma, Uyuni, PuppetDB and clouds.
//!
//! Each mechanism runs once, as a `feed`, for all jobs that configure it equally. Its `publisher` stores the last groups of
//! each origin. A [`Discovery`] joins the feeds of a job. This crate does not interpret groups; the scraper relabels them
//! to targets.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start their own tasks"))]

mod azure;
mod consul;
mod delays;
mod discovery;
mod dns;
mod docker;
mod ec2;
mod eureka;
mod feed;
mod file;
#[doc(hidden)]
pub mod fuzzing;
mod gce;
mod group;
mod http;
mod kubernetes;
mod label_names;
mod listing;
mod metrics;
mod monitors;
mod nomad;
mod poll;
mod problems;
mod providers;
mod publisher;
mod query;
mod rest;
#[cfg(test)]
mod tests;
mod zookeeper;

pub use consul::ConsulEnvironment;
pub use delays::DiscoveryDelays;
pub use discovery::{Dependencies, Discovery, SharedDiscovery, TargetGroups};
pub use dns::DnsServers;
pub use group::{DiscoveredGroup, target};
pub use kubernetes::{ServiceAccount, ZoneError, zone_of_node};
pub use metrics::DiscoveryMetrics;
pub use monitors::{Contribution, EventError, MonitorRejection, MonitorSelection, MonitoringObject, Monitors};
