//! What a process says about itself: its features, and the metrics that published rules read.

use anyhow::{Result, ensure};
use e2e::cluster::PATIENCE;
use e2e::narthex::Setup;
use e2e::write::{self, Series};
use e2e::{api, wait};
use harness::now_ms;

#[test]
fn features_and_own_metrics_follow_flags_and_samples() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let setup = Setup::narthex(folder.path())?;
    let job = format!(
        "job_name: j, scrape_interval: 1s, sample_limit: 9000, static_configs: [{{targets: ['{}']}}]",
        setup.address()
    );
    let setup = setup.with_config(&format!("scrape_configs: [{{{job}}}]")).with_flag("--web.enable-admin-api");
    let mut server = setup.with_flag("--enable-feature=extra-scrape-metrics,auto-reload-config").start()?;

    let features = api::get(&mut server.client, "/api/v1/features")?;
    for (area, name, expected) in [
        ("api", "admin", true),
        ("api", "lifecycle", false),
        ("api", "remote_write_receiver", true),
        ("prometheus", "auto_reload_config", true),
        ("rules", "concurrent_rule_eval", false),
        ("rules", "keep_firing_for", true),
        ("service_discovery_providers", "gce", true),
        ("service_discovery_providers", "hetzner", true),
        ("service_discovery_providers", "ionos", true),
        ("service_discovery_providers", "static", true),
        ("templating_functions", "humanize", true),
    ] {
        ensure!(features[area][name] == expected, "{area}.{name} in {features}");
    }

    let oldest_ms = now_ms() - 600_000;
    write::push(&mut server.client, &[Series::new("old", &[]).with_sample(oldest_ms, 1.0)])?;
    let own = api::get(&mut server.client, "/api/v1/status/self_metrics")?;
    for (name, expected) in [("prometheus_ready", 1), ("prometheus_tsdb_lowest_timestamp_seconds", oldest_ms / 1000)] {
        let family = own.as_array().into_iter().flatten().find(|family| family["name"] == name);
        ensure!(
            family.is_some_and(|family| family["metric"][0]["gauge"]["value"] == expected as f64),
            "{name}: {family:?}"
        );
    }

    wait::until_ok("a scrape has the extra metrics", PATIENCE, || {
        ensure!(server.number("scrape_sample_limit", now_ms())? == 9000.0);
        Ok(())
    })
}
