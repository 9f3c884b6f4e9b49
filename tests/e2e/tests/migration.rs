//! Follows `docs/start/from-thanos-and-mimir.md` beside Thanos and Prometheus. After each step, each process is killed in turn.

mod dashboard;
mod site;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use e2e::alertmanager::Alertmanager;
use e2e::cluster::PATIENCE;
use e2e::wait;

use dashboard::{ALERT_COUNT, Dashboard, RULES};
use site::{PAIR, RECEIVERS, SENDER, SIDECARS, Site};

const GUIDE: &str = include_str!("../../../docs/start/from-thanos-and-mimir.md");

/// The text of a step's block of code.
fn code(step: u8, language: &str) -> Result<&'static str> {
    let (_, behind) = GUIDE.split_once(&format!("\n### {step}. ")).with_context(|| format!("no step {step}"))?;
    let text = behind.split("\n##").next().unwrap_or_default();
    let (_, code) = text.split_once(&format!("```{language}\n")).with_context(|| format!("step {step} has no code"))?;
    code.split_once("```").map(|(code, _)| code).context("the code does not end")
}

/// Starts Narthex again, with the flags of a step added.
fn add_flags(site: &mut Site, step: u8) -> Result<()> {
    let line = code(step, "sh")?.replace("=:", "=narthex:");
    let flags = line.split_whitespace().filter(|word| word.starts_with("--"));
    site.change("narthex", |all| all.extend(flags.map(str::to_owned)))
}

/// Whether all servers serve the dashboard without a warning. Fails if such a result is wrong.
fn is_complete(site: &Site, dashboard: &Dashboard, servers: &[&str]) -> Result<bool> {
    let mut is_complete = true;
    for server in servers {
        is_complete &= dashboard.is_complete(&mut site.client(server)).with_context(|| format!("ask {server}"))?;
    }
    Ok(is_complete)
}

fn kill_each(site: &mut Site, dashboard: &Dashboard, servers: &[&str]) -> Result<()> {
    // The long time includes a failed call of `Info`.
    let down_for = Duration::from_secs(if harness::variable("NARTHEX_FULL").is_some() { 7 } else { 1 });
    let until_complete = |site: &Site| {
        wait::until("no answer has a warning", PATIENCE, || Ok(is_complete(site, dashboard, servers)?.then_some(())))
    };
    until_complete(site)?;
    // Without the only server that scrapes its targets, there is no truth.
    for name in site.running().into_iter().filter(|name| *name != SENDER) {
        let mut kill = || -> Result<()> {
            site.kill(name)?;
            let killed = Instant::now();
            while killed.elapsed() < down_for {
                is_complete(site, dashboard, servers)?;
                std::thread::sleep(down_for / 4);
            }
            site.launch(name)?;
            // Thanos does not notice that a receiver responds before it is ready.
            let strict: Vec<&str> = servers.iter().copied().filter(|server| *server == "narthex").collect();
            wait::until("it is ready", PATIENCE, || {
                is_complete(site, dashboard, &strict)?;
                Ok(site.is_ready(name)?.then_some(()))
            })?;
            until_complete(site)
        };
        kill().with_context(|| format!("kill {name}"))?;
    }
    Ok(())
}

#[test]
fn at_each_step_of_the_guide_answers_are_true_or_warn_and_no_alert_resolves() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let Some((mut site, dashboard)) = Site::with_thanos(folder.path())? else { return Ok(()) };
    let site = &mut site;
    let dashboard = &dashboard;

    site.write("tenants.yml", &format!("{}    failover_timeout: 2s\n", code(1, "yaml")?))?;
    site.write("narthex.yml", "{}")?;
    site.start("narthex", "all --config.file=narthex.yml --storage.path=narthex --web.listen-address=narthex:9090")?;
    add_flags(site, 1)?;
    let to_narthex = code(2, "yaml")?;
    let (of_pair, _) = to_narthex.split_once("    write_relabel_configs").context("step 2 adds no label")?;
    for name in PAIR {
        site.configure(name, of_pair, &[])?;
    }
    site.configure(SENDER, to_narthex, &RECEIVERS[..1])?;
    kill_each(site, dashboard, &["frontend"]).context("step 2")?;

    add_flags(site, 3)?;
    site.change("querier", |flags| flags.push("--endpoint-strict=narthex:10901".to_owned()))?;
    kill_each(site, dashboard, &["frontend"]).context("step 3")?;

    add_flags(site, 4)?;
    kill_each(site, dashboard, &["frontend", "narthex"]).context("step 4")?;

    let (alertmanager, address) = Alertmanager::start()?;
    site.write("rules.yml", RULES)?;
    let alerting = format!("alerting: {{alertmanagers: [{{static_configs: [{{targets: ['{address}']}}]}}]}}");
    site.write("narthex.yml", &format!("rule_files: [rules.yml]\n{alerting}\n"))?;
    site.change("narthex", |_| ())?;
    wait::until("all alerts fire", PATIENCE, || Ok((alertmanager.alerts().len() == ALERT_COUNT).then_some(())))?;
    kill_each(site, dashboard, &["narthex"]).context("step 5")?;

    site.write("foreign.yml", code(6, "yaml")?)?;
    add_flags(site, 6)?;
    wait::until("Thanos reads the bucket through both", PATIENCE, || {
        Ok(is_complete(site, dashboard, &["frontend", "narthex"])?.then_some(()))
    })?;
    site.change("narthex", |flags| flags.retain(|flag| flag != "--endpoint=store:10901"))?;
    ["frontend", "querier", "store"].into_iter().try_for_each(|name| site.stop(name))?;
    kill_each(site, dashboard, &["narthex"]).context("step 6")?;

    site.configure(SENDER, to_narthex, &[])?;
    site.upload_pair()?;
    // A receiver uploads all its samples when it stops. Those of Thanos 0.42.0 to 0.42.2 do not, and fail this test.
    RECEIVERS.into_iter().chain(SIDECARS).try_for_each(|name| site.stop(name))?;
    let is_removed = |flag: &str| flag.starts_with("--endpoint=") || flag.starts_with("--query.replica-label=");
    site.change("narthex", |flags| flags.retain(|flag| !is_removed(flag)))?;
    kill_each(site, dashboard, &["narthex"]).context("step 7")?;

    ensure!(alertmanager.resolved().is_empty(), "{:?}", alertmanager.resolved());
    Ok(())
}
