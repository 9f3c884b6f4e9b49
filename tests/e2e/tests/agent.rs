//! An agent scrapes and sends: with types, units, zeros at start times, and metadata in remote write 2.0.

use std::path::Path;

use anyhow::{Result, ensure};
use e2e::cluster::PATIENCE;
use e2e::compare::{self, Order};
use e2e::fake_server::{self, Page};
use e2e::narthex::{Server, Setup};
use e2e::{api, wait};
use harness::now_ms;

const FEATURES: &str = "--enable-feature=type-and-unit-labels,created-timestamp-zero-ingestion";

/// Starts a target whose counters began a minute ago, and returns its job.
fn job() -> Result<String> {
    let start = now_ms() / 1000 - 60;
    let body = format!(
        "# TYPE orders counter\n# HELP orders Orders.\norders_total 3\norders_created {start}\n\
         # TYPE wait_seconds histogram\n# UNIT wait_seconds seconds\nwait_seconds_bucket{{le=\"+Inf\"}} 2\n\
         wait_seconds_count 2\nwait_seconds_sum 7\nwait_seconds_created {start}\n# TYPE open gauge\nopen 1\n# EOF\n"
    );
    let content_type = "application/openmetrics-text; version=1.0.0";
    let target = fake_server::start(move |_| Page { status: "200 OK", content_type, body: body.clone().into_bytes() })?;
    Ok(format!("scrape_configs: [{{job_name: j, scrape_interval: 1s, static_configs: [{{targets: ['{target}']}}]}}]\n"))
}

fn until_scraped(server: &mut Server) -> Result<()> {
    wait::until_ok("the target is scraped", PATIENCE, || server.number("open", now_ms()).map(drop))
}

/// Starts an agent that sends to a Narthex, and returns both.
fn agent_and_receiver(folder: &Path, job: &str) -> Result<(Server, Server)> {
    let receiver = Setup::narthex(&folder.join("receiver"))?.start()?;
    let config = format!(
        "{job}remote_write: [{{url: 'http://{}/api/v1/write', protobuf_message: io.prometheus.write.v2.Request, \
         queue_config: {{batch_send_deadline: 100ms, max_shards: 1}}}}]\n",
        receiver.setup.address()
    );
    let agent = Setup::narthex(&folder.join("agent"))?.with_flag("--agent").with_flag("--web.enable-lifecycle");
    Ok((agent.with_flag(FEATURES).with_config(&config).start()?, receiver))
}

#[test]
fn an_agent_sends_what_it_scrapes_and_rejects_queries_and_rules() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (mut agent, mut receiver) = agent_and_receiver(folder.path(), &job()?)?;
    wait::until_ok("the counter arrives with its zero and its metadata", PATIENCE, || {
        let counter = r#"orders_total{__type__="counter"}"#;
        let increase = receiver.number(&format!("sum({counter}) - sum(min_over_time({counter}[1h]))"), now_ms())?;
        let metadata = api::get(&mut receiver.client, "/api/v1/metadata?metric=orders_total")?.to_string();
        ensure!(increase == 3.0 && metadata.contains("Orders."), "{increase}, {metadata}");
        Ok(())
    })?;
    ensure!(receiver.query("orders_created", now_ms())?.is_empty());

    for path in ["/api/v1/query?query=up", "/api/v1/label/job/values", "/api/v1/rules", "/federate?match[]=up"] {
        let response = agent.client.get(path)?;
        ensure!(response.status == 422 && response.excerpt().contains("unavailable with Prometheus Agent"), "{path}");
    }
    ensure!(api::get(&mut agent.client, "/api/v1/targets")?.to_string().contains("\"scrapePool\":\"j\""));
    let features = api::get(&mut agent.client, "/api/v1/features")?.to_string();
    ensure!(features.contains("\"agent_mode\":true") && !features.contains("promql"), "{features}");

    let with_rules = agent.setup.clone().with_config("rule_files: [a]");
    let rejection = "rule_files is not allowed in agent";
    with_rules.write_config()?;
    let reloaded = agent.client.post_form("/-/reload", &[])?;
    ensure!(reloaded.status == 500 && reloaded.excerpt().contains(rejection), "{}", reloaded.excerpt());
    agent.stop()?;
    let mut rejected = with_rules.launch_with_log("refused")?;
    ensure!(!rejected.exit(PATIENCE)?.success() && rejected.log().contains(rejection), "{}", rejected.log_tail());
    Ok(())
}

#[test]
fn scraped_series_with_types_and_zeros_are_those_of_prometheus() -> Result<()> {
    harness::use_real_clock();
    let folder = tempfile::tempdir()?;
    let job = job()?;
    let Some(prometheus) = Setup::prometheus_3(&folder.path().join("prometheus"))? else { return Ok(()) };
    let mut prometheus = prometheus.with_flag(FEATURES).with_config(&job).start()?;
    let (_agent, mut receiver) = agent_and_receiver(folder.path(), &job)?;
    until_scraped(&mut prometheus)?;
    let series = r#"{__name__=~"o.*|wait.*"}"#;
    wait::until_ok("both have the same series", PATIENCE, || {
        for query in [series, "min_over_time(wait_seconds_sum[1h])", "min_over_time(orders_total[1h])"] {
            let at_ms = now_ms();
            let theirs = prometheus.query(query, at_ms)?;
            let ours = receiver.query(query, at_ms)?;
            let difference = compare::difference(&theirs, &ours, Order::Free);
            ensure!(difference.is_none(), "{query}: {difference:?}");
        }
        Ok(())
    })
}
