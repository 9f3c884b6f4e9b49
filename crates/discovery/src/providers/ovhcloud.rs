//! `ovhcloud_sd_configs`: virtual and dedicated servers of OVHcloud's API 1.0.

use std::net::IpAddr;

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use config::discovery::OvhCloud;
use model::percent::escape;
use serde_json::Value;
use tokio::time::Instant;
use tracing::warn;

use super::fields::{Meta, text, texts};
use super::refresh::{Refresh, RefreshError, Result, headers};
use crate::rest::RestRequest;

const HOSTS: [(&str, &str); 7] = [
    ("ovh-eu", "eu.api.ovh.com"),
    ("ovh-ca", "ca.api.ovh.com"),
    ("ovh-us", "api.us.ovhcloud.com"),
    ("kimsufi-eu", "eu.api.kimsufi.com"),
    ("kimsufi-ca", "ca.api.kimsufi.com"),
    ("soyoustart-eu", "eu.api.soyoustart.com"),
    ("soyoustart-ca", "ca.api.soyoustart.com"),
];

pub(super) async fn vps(refresh: &Refresh<'_>, config: &OvhCloud) -> Result {
    add_servers(refresh, config, "vps", |server| {
        let mut meta = Meta::new("ovhcloud_vps");
        meta.copy(
            server,
            &[
                ("offer", "/model/offer"),
                ("version", "/model/version"),
                ("model_name", "/model/name"),
                ("zone", "/zone"),
                ("display_name", "/displayName"),
                ("cluster", "/cluster"),
                ("netboot_mode", "/netbootMode"),
                ("offer_type", "/offerType"),
            ],
        );
        meta.copy_integers(
            server,
            &[
                ("model_vcore", "/model/vcore"),
                ("maximum_additional_ip", "/model/maximumAdditionnalIp"),
                ("disk", "/model/disk"),
                ("memory", "/model/memory"),
                ("memory_limit", "/memoryLimit"),
                ("vcore", "/vcore"),
            ],
        );
        meta.set("datacenter", format!("[{}]", texts(&server["model"]["datacenter"]).join(" ")));
        meta
    })
    .await
}

pub(super) async fn dedicated_servers(refresh: &Refresh<'_>, config: &OvhCloud) -> Result {
    add_servers(refresh, config, "dedicated/server", |server| {
        let mut meta = Meta::new("ovhcloud_dedicated_server");
        meta.copy(
            server,
            &[
                ("commercial_range", "/commercialRange"),
                ("rack", "/rack"),
                ("os", "/os"),
                ("support_level", "/supportLevel"),
                ("reverse", "/reverse"),
                ("datacenter", "/datacenter"),
            ],
        );
        meta.copy_integers(server, &[("link_speed", "/linkSpeed"), ("server_id", "/serverId")]);
        meta.set("no_intervention", server["noIntervention"] == true);
        meta
    })
    .await
}

/// The last single address of each family counts. A server without one is no target.
fn add(refresh: &Refresh<'_>, mut meta: Meta, server: &Value, addresses: &[Value]) -> Result {
    let single = addresses.iter().filter_map(|address| text(address).trim_end_matches("/32").parse::<IpAddr>().ok());
    let (ipv4, ipv6): (Vec<_>, Vec<_>) = single.filter(|address| !address.is_unspecified()).partition(IpAddr::is_ipv4);
    let Some(address) = ipv4.last().or(ipv6.last()) else { return Ok(()) };
    for (name, family) in [("ipv4", &ipv4), ("ipv6", &ipv6)] {
        meta.set(name, family.last().map(IpAddr::to_string).unwrap_or_default());
    }
    meta.copy(server, &[("name", "/name"), ("state", "/state")]);
    meta.set_exactly("instance", text(&server["name"]));
    refresh.add(meta, address.to_string())
}

/// Each server is an origin.
async fn add_servers(refresh: &Refresh<'_>, config: &OvhCloud, service: &str, meta_of: fn(&Value) -> Meta) -> Result {
    let base = base_url(&config.endpoint)?;
    let server_time_s = refresh.client.get_json(&format!("{base}/auth/time")).await?;
    let signer = Signer { config, server_time_s, received: Instant::now() };
    let mut has_left_out = false;
    let list_url = format!("{base}/{service}");
    let names = refresh.array(&signer.get(&list_url)?).await?;
    for name in &names {
        let url = format!("{list_url}/{}", escape(text(name)));
        let details = async {
            let server = refresh.json(&signer.get(&url)?).await?;
            let addresses = refresh.array(&signer.get(&format!("{url}/ips"))?).await?;
            add(refresh, meta_of(&server), &server, &addresses)
        };
        match details.await {
            // The key has no permission for this server, or the server is deleted or expired.
            Err(error) if matches!(error.status(), Some(403 | 404 | 460)) => {
                warn!(%error, "a server is left out");
                has_left_out = true;
            }
            result => refresh.finish_origin(format!("server {}", text(name)), result)?,
        }
    }
    if has_left_out {
        // A key that has just expired also gets status 403. Then this request fails, and the old targets stay.
        refresh.client.send(&signer.get(&list_url)?).await?;
    }
    Ok(())
}

fn base_url(endpoint: &str) -> Result<String> {
    match HOSTS.iter().find(|(name, _)| *name == endpoint) {
        Some((_, host)) => Ok(format!("https://{host}/1.0")),
        None if endpoint.contains('/') => Ok(endpoint.trim_end_matches('/').to_owned()),
        None => {
            let names = HOSTS.map(|(name, _)| name).join(", ");
            Err(RefreshError::Setting(format!("endpoint {endpoint:?} is no URL and none of {names}")))
        }
    }
}

struct Signer<'a> {
    config: &'a OvhCloud,
    server_time_s: u64,
    received: Instant,
}

impl Signer<'_> {
    fn get<'u>(&self, url: &'u str) -> Result<RestRequest<'u>> {
        let OvhCloud { application_key, application_secret, consumer_key, .. } = self.config;
        let time = self.server_time_s.saturating_add(self.received.elapsed().as_secs()).to_string();
        let signed = [application_secret.reveal(), consumer_key.reveal(), "GET", url, "", &time].join("+");
        let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, signed.as_bytes());
        let hex = String::from_iter(hash.as_ref().iter().map(|byte| format!("{byte:02x}")));
        let headers = headers(&[
            ("x-ovh-application", application_key),
            ("x-ovh-consumer", consumer_key.reveal()),
            ("x-ovh-timestamp", &time),
            ("x-ovh-signature", &format!("$1${hex}")),
        ])?;
        Ok(RestRequest { url, headers, body: None })
    }
}

#[cfg(test)]
mod tests {
    use config::Secret;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_signature_has_the_time_of_the_server() {
        let config = OvhCloud {
            endpoint: "ovh-eu".to_owned(),
            application_key: "a".to_owned(),
            application_secret: Secret::new("s"),
            consumer_key: Secret::new("c"),
        };
        let signer = Signer { config: &config, server_time_s: 100, received: Instant::now() };
        tokio::time::advance(std::time::Duration::from_secs(2)).await;
        let url = base_url(&config.endpoint).unwrap() + "/vps";
        // printf s+c+GET+https://eu.api.ovh.com/1.0/vps++102 | sha1sum
        assert_eq!(signer.get(&url).unwrap().headers["x-ovh-signature"], "$1$242ea02f94456a99ccafcefe9c97ff658430c36c");
    }
}
