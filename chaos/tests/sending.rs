//! A Narthex agent sends to a central Narthex that is 30 ms away.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use chaos::random::check::sending::FAILED_SAMPLES;
use chaos::serve::{self, Reply, Request};
use e2e::narthex::{Server, Setup};
use harness::now_ms;
use rig::cluster::{PATIENCE, metric_values};
use rig::wait;
use rig::write::{self, Series};

const LATENCY: Duration = Duration::from_millis(30);

struct Link {
    server: serve::Server,
    /// Number of requests that are still forwarded. Later requests fail with 503.
    requests_left: Arc<AtomicUsize>,
}

impl Link {
    fn start(centre: &Server) -> Result<Link> {
        let centre = centre.setup.clone();
        let requests_left = Arc::new(AtomicUsize::new(0));
        let left = requests_left.clone();
        let server = serve::Server::start(Arc::new(move |request: &Request| {
            std::thread::sleep(LATENCY);
            match left.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)) {
                Ok(_) => request.relay(&mut centre.client()).ok(),
                Err(_) => Some(Reply::text(503, "the link is down")),
            }
        }))?;
        Ok(Link { server, requests_left })
    }

    fn allow(&self, requests: usize) {
        self.requests_left.store(requests, Ordering::SeqCst);
    }

    fn until_used_up(&self) -> Result<()> {
        wait::until("the requests", PATIENCE, || Ok((self.requests_left.load(Ordering::SeqCst) == 0).then_some(())))
    }

    /// The agent sends the metric `nameless` without its name.
    fn agent(&self, folder: &Path, queue: &str) -> Result<Setup> {
        let config = format!(
            "remote_write: [{{url: 'http://{}/api/v1/write', metadata_config: {{send: false}}, \
             write_relabel_configs: [{{source_labels: [__name__], regex: nameless, target_label: __name__, replacement: ''}}], \
             queue_config: {{batch_send_deadline: 100ms, max_backoff: 100ms, {queue}}}}}]",
            self.server.address()
        );
        Ok(Setup::narthex(&folder.join("agent"))?.with_flag("--agent").with_config(&config))
    }
}

fn series(name: &str, count: usize, labels: &[(&str, &str)], at_ms: i64) -> Vec<Series> {
    let one =
        |i: usize| Series::new(name, &[labels, &[("i", i.to_string().as_str())]].concat()).with_sample(at_ms, 1.0);
    (0..count).map(one).collect()
}

fn metric(server: &mut Server, name: &str) -> Result<f64> {
    Ok(metric_values(&String::from_utf8_lossy(&server.client.get("/metrics")?.body), name)?.iter().sum())
}

fn stored(centre: &mut Server, name: &str) -> Result<f64> {
    centre.number(&format!("sum(count_over_time({name}[3h])) or vector(0)"), now_ms())
}

#[test]
fn no_rejection_of_a_centre_costs_a_second_request_or_any_other_sample() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let tenants = folder.path().join("tenants.yml");
    std::fs::write(&tenants, "defaults: {ha_pairs: {enabled: true}}")?;
    let mut centre = Setup::narthex(&folder.path().join("centre"))?
        .with_config("storage: {tsdb: {out_of_order_time_window: 1h}}")
        .with_flag("--storage.max-series=200")
        .with_flag(&format!("--tenants.file={}", tenants.display()))
        .start()?;
    let link = Link::start(&centre)?;
    let mut agent = link.agent(folder.path(), "max_shards: 1")?.start()?;
    let start_ms = now_ms() - 1000;
    let long_name = "x".repeat(200);
    let mut failed = 0.0;
    for (round, name, labels, age_ms, is_reported) in [
        (1, "too_old", &[][..], 7_200_000, true),
        (2, "invalid_pair", &[("cluster", long_name.as_str()), ("__replica__", "a")][..], 0, true),
        // As in Prometheus, invalid labels cause no 400 under 1.0.
        (3, "nameless", &[][..], 0, false),
        (4, "too_many", &[][..], 0, true),
    ] {
        link.allow(1);
        let both = [series("good", 20, &[], start_ms + round), series(name, 500, labels, start_ms - age_ms)];
        write::push(&mut agent.client, &both.concat())?;
        link.until_used_up()?;
        failed = wait::until_ok(name, PATIENCE, || {
            ensure!(stored(&mut centre, "good")? == 20.0 * round as f64, "good samples are missing");
            let rejected = if is_reported { 500.0 - stored(&mut centre, name)? } else { 0.0 };
            let counted = metric(&mut agent, FAILED_SAMPLES)?;
            ensure!(counted - failed == rejected, "{} of {rejected} refused samples are counted", counted - failed);
            Ok(counted)
        })?;
    }
    Ok(())
}

#[test]
fn a_backlog_survives_the_upgrade_from_checkpoints() -> Result<()> {
    let Some(released) = e2e::released::version("0.6") else { return Ok(()) };
    let folder = tempfile::tempdir()?;
    let mut centre = Setup::narthex(&folder.path().join("centre"))?.start()?;
    let link = Link::start(&centre)?;
    let queue = "max_samples_per_send: 7, min_shards: 3";
    let new = link.agent(folder.path(), queue)?.with_flag("--storage.remote.flush-deadline=100ms");
    let old = new.clone().run_by(&released.binary()?);
    let start_ms = now_ms() - 1000;
    // Each version adds to the backlog, and stops within a batch.
    for (setup, rounds) in [(&old, 0..5), (&new, 5..10)] {
        let mut agent = setup.start()?;
        for round in rounds {
            write::push(&mut agent.client, &series("m", 50, &[], start_ms + round))?;
        }
        link.allow(20);
        link.until_used_up()?;
        agent.stop()?;
    }
    link.allow(usize::MAX);
    let _agent = new.start()?;
    wait::until("the whole backlog", PATIENCE, || Ok((stored(&mut centre, "m")? == 500.0).then_some(())))
}
