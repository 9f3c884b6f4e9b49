//! The named tenants of a run, and their file.

use std::time::Duration;

use harness::Client;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::check::tenants::LIMITED;
use super::history::KEPT_SERIES;
use super::{Binaries, homes};

#[derive(Clone, Copy, Debug)]
pub(super) struct Tenant {
    pub(super) name: &'static str,
    /// Added to the values of its samples, and above all values of the default tenant.
    pub(super) offset: f64,
}

/// They write series that the default tenant has, too.
pub(super) const WITH_LEDGER: [Tenant; 3] =
    [Tenant { name: "red", offset: 1e6 }, Tenant { name: "green", offset: 2e6 }, Tenant { name: LIMITED, offset: 3e6 }];
pub(super) const WITH_PAIR: Tenant = Tenant { name: "pair", offset: 0.0 };
pub(super) const SERIES_MAX: usize = 100;
/// The unknown key of the broken file.
pub(super) const MISTAKE: &str = "max_mistakes";

impl Tenant {
    /// A client that sends the tenant's token.
    pub(super) fn client(self, address: &str, timeout: Duration) -> Client {
        Client::new(address, timeout).with_header("Authorization", &format!("Bearer token-of-{}", self.name))
    }
}

pub(super) fn file(binaries: &Binaries, home_changes: Option<usize>) -> String {
    format!("{:#}", settings(binaries, home_changes))
}

/// If a node used any part of it, two tenants would get each other's samples, and old samples would expire.
pub(super) fn broken_file(binaries: &Binaries, home_changes: Option<usize>) -> String {
    let mut file = settings(binaries, home_changes);
    (file["tenants"]["red"], file["tenants"]["green"]) = (entry("green"), entry("red"));
    file["defaults"] = json!({ "retention": "1d" });
    file["tenants"]["red"][MISTAKE] = 1.into();
    format!("{file:#}")
}

fn settings(binaries: &Binaries, home_changes: Option<usize>) -> Value {
    let mut file = json!({ "enabled": true, "tenants": {} });
    for tenant in WITH_LEDGER.into_iter().chain([WITH_PAIR]) {
        file["tenants"][tenant.name] = entry(tenant.name);
    }
    file["tenants"][LIMITED]["max_series"] = SERIES_MAX.into();
    file["tenants"][WITH_PAIR.name]["ha_pairs"] = json!({ "enabled": true });
    for (tenant, size) in home_changes.into_iter().flat_map(homes::sizes) {
        file["tenants"][tenant]["groups"] = size.into();
    }
    if binaries.is_recent {
        // The first entry holds at once, and decides for its series. The second would take samples from the merged blocks,
        // but not before the day of grace is over.
        file["defaults"]["retention_by_series"] = json!([
            { "match": format!("{{i=\"{KEPT_SERIES}\"}}"), "retention": "30d" },
            { "match": format!("{{i=~\"0|{KEPT_SERIES}\"}}"), "retention": "57h" },
        ]);
    }
    file
}

fn entry(name: &str) -> Value {
    let hash = harness::hex(&Sha256::digest(format!("token-of-{name}")));
    json!({ "tokens": [{ "name": "chaos", "sha256": hash, "rights": ["read", "write"] }] })
}
