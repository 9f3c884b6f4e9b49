//! Parses and validates configuration files: `prometheus.yml`, target groups, rule files, the web configuration and the
//! object store configuration. It accepts and rejects the same files as Prometheus 3.14.
//!
//! This crate does no I/O: functions from the caller read files and environment variables. Errors contain Prometheus'
//! text, the file, the line and the column.
//!
//! The module `raw` contains the structure of the files, with the fields of Prometheus' Go structs. `yaml` reads and
//! prints them like Go's library. The public types contain only what Narthex uses.

pub mod alerting;
pub mod cloud_login;
pub mod discovery;
pub mod encoding;
pub mod endpoints;
pub mod error;
pub mod foreign_buckets;
#[doc(hidden)]
pub mod fuzzing;
pub mod glob;
mod go;
pub mod http_client;
pub mod load;
pub mod object_store;
mod otlp;
mod raw;
mod read;
pub mod relabel_config;
pub mod remote_read;
pub mod remote_write;
pub mod rule_files;
pub mod rule_tests;
pub mod scheme;
pub mod scrape_config;
pub mod secret;
mod secrets;
pub mod size;
mod storage;
pub mod target_groups;
pub mod tenants;
mod tracing;
pub mod url;
mod variables;
pub mod web;
mod yaml;

pub use alerting::{AlertingConfig, AlertmanagerConfig};
pub use cloud_login::CloudLogin;
pub use discovery::{
    AttachMetadata, AzureDiscovery, ConsulDiscovery, DnsDiscovery, DnsRecordType, DockerDiscovery, DockerRole,
    Ec2Discovery, EurekaDiscovery, FileDiscovery, GceDiscovery, HttpDiscovery, KubernetesAccess, KubernetesDiscovery,
    KubernetesRole, KubernetesSelector, NomadDiscovery, ServiceDiscovery,
};
pub use encoding::text_of;
pub use endpoints::{EndpointConfig, parse_endpoints};
pub use error::{LoadError, TextError, TextPosition, TypeError};
pub use http_client::HttpClientConfig;
pub use load::{Config, Defaults, FileAccess, GlobalConfig, NotForAgent, StorageConfig, load, parse};
pub use object_store::{ObjectStoreConfig, parse_object_store};
pub use otlp::{OtlpConfig, PromotedAttributes};
pub use relabel_config::{RelabelAction, RelabelConfig};
pub use remote_read::RemoteReadConfig;
pub use remote_write::{MetadataConfig, QueueConfig, RemoteWriteConfig, RemoteWriteMessage};
pub use rule_files::{
    RuleChecks, RuleFile, RuleFileError, RuleGroup, RuleKind, UnknownKeys, parse_rule_group, parse_rules,
};
pub use scheme::NameValidation;
pub use scrape_config::{ScrapeConfig, ScrapeFeatures, ScrapeLimits};
pub use secret::Secret;
pub use secrets::without_secrets;
pub use size::ByteSize;
pub use target_groups::{TargetFormat, TargetGroup, parse_target_groups};
pub use tracing::TracingConfig;
pub use variables::{EnvironmentLookup, Mask};
pub use web::{WebConfig, parse_web};
