//! End-to-end tests: the binary alone, in clusters, and beside other binaries. Each test starts its processes in its
//! own folder and on free ports, and waits for conditions.
//!
//! - `NARTHEX_BIN`: the binary under test. Default: the one in the build folder of this test.
//! - `NARTHEX_PEER_*`: a binary to test with. Default: the one that `tools/peers.sh` has unpacked.
//! - `NARTHEX_PROMETHEUS`: the Prometheus to compare with. Default: Debian's 2.42. Only with a Prometheus 3, tests also
//!   compare edges of windows, newer functions and error texts.
//! - `NARTHEX_THANOS`: the binary `thanos`, which reads and serves StoreAPI, and looks for errors in merged blocks.
//!   Without it, those tests are skipped.
//! - `NARTHEX_LABEL_PROXY`, `NARTHEX_OAUTH2_PROXY`: the same for `prom-label-proxy` and `oauth2-proxy`.
//! - `NARTHEX_RELEASED`: a folder of released binaries. Without it, tests that run them are skipped.
//! - `NARTHEX_CGROUP=FOLDER`: a control group below which the test of the greedy tenant creates one of 512 MiB.
//! - `NARTHEX_FULL=1`: a million series instead of 50,000 in the test of memory, ten thousand random expressions
//!   instead of one thousand, the tests of overload at full size and with bounds on time, and longer outages in the
//!   test of the migration.
//! - `NARTHEX_SEED`: the seed that a failed test printed.
#![allow(clippy::disallowed_methods, reason = "tests start their own tasks")]

mod active;
mod advice;
mod agent;
mod agree;
mod alerts;
mod backlog;
mod backups;
mod bad;
mod capacity;
mod chart;
mod clock;
mod cluster_bytes;
mod cluster_deletions;
mod cluster_faults;
mod cluster_outages;
mod cluster_scrapers;
mod cluster_tls;
mod cluster_voters;
mod comparing;
mod converting;
mod corrupt_files;
mod defaults;
mod deleting;
#[cfg(target_os = "linux")]
mod demo;
mod differential;
mod documents;
mod drills;
mod equal_nodes;
mod errors;
mod export;
mod exporters;
mod federated_rules;
mod foreign_buckets;
mod garage;
mod global_view;
mod group_failover;
mod guide_pages;
mod haproxy;
mod history;
mod homes;
mod importing;
mod install;
mod isolation;
mod kill;
mod limits;
mod logins;
mod memory;
mod migration;
mod mistakes;
mod mixin;
mod native;
mod object_store;
mod one_address;
mod one_to_three;
mod openapi;
mod ordinary_days;
mod otlp;
mod overload;
mod own_status;
mod page;
mod pairs;
mod panics;
mod parquet;
mod preview;
mod problems;
mod profiles;
mod proxies;
mod recipes;
mod remote_write;
mod restart;
mod result_cache;
mod rules;
mod rules_api;
mod scrape;
mod series_limits;
mod series_retention;
mod sighup;
mod sites;
mod skeletons;
mod slow_bucket;
mod slow_queries;
mod small_machine;
mod start_pages;
mod takeover;
mod tasks;
mod teams;
mod tenant_access;
mod tenant_limits;
mod tenant_queries;
mod tenant_retention;
mod tenant_rules;
mod three_machines;
mod traces;
mod two_groups;
mod upgrade;
mod upgrade_to_tenants;
mod usage;
mod web;
