//! Finds targets: in the configuration, in files, over HTTP, and in Kubernetes, Consul, Nomad, Eureka, Docker, DNS
//! and the clouds of Amazon, Google and Azure.
//!
//! [`Sources`] stores the last groups of each origin, without I/O. Each mechanism has its own task, and one task per
//! job publishes all groups when some have changed. This crate does not interpret groups; the scraper relabels them to
//! targets.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start their own tasks"))]

mod azure;
mod consul;
mod delays;
mod discovery;
mod dns;
mod docker;
mod ec2;
mod eureka;
mod file;
#[doc(hidden)]
pub mod fuzzing;
mod gce;
mod group;
mod http;
mod kubernetes;
mod label_names;
mod metrics;
mod monitors;
mod nomad;
mod poll;
mod problems;
mod query;
mod rest;
#[cfg(test)]
mod tests;

pub use consul::ConsulEnvironment;
pub use delays::Delays;
pub use discovery::{Dependencies, Discovery, Shared, TargetGroups};
pub use dns::DnsServers;
pub use group::{Group, Sources, target};
pub use kubernetes::{ServiceAccount, ZoneError, zone_of_node};
pub use metrics::DiscoveryMetrics;
pub use monitors::{Contribution, EventError, MonitorSelection, MonitoringObject, Monitors, Refusal};
