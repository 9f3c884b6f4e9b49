//! `narthex tool compare`, between one site of a central Narthex and that site's Prometheus.

use std::fs;
use std::sync::mpsc;

use anyhow::{Context, Result, ensure};
use e2e::fake_server::{self, Page};
use e2e::narthex::{Server, Setup, binary};
use e2e::process;
use e2e::write::{self, Series};
use harness::now_ms;
use serde_json::{Value, json};

use crate::importing::Tool;

const STEP_MS: i64 = 15_000;
const SAMPLES: usize = 160;

/// The samples of the last 40 minutes. `value` gets the number of a sample.
fn series(name: &str, pod: &str, end_ms: i64, value: impl Fn(usize) -> f64) -> Series {
    let samples = (0..SAMPLES).map(|number| (end_ms - (SAMPLES - number) as i64 * STEP_MS, value(number))).collect();
    Series { samples, ..Series::new(name, &[("job", "api"), ("pod", pod)]) }
}

fn with_label(mut series: Series, name: &str, value: &str) -> Series {
    series.labels.push((name.to_owned(), value.to_owned()));
    series.labels.sort();
    series
}

struct Site {
    tool: Tool,
    narthex: Server,
    prometheus: Server,
    /// Two minutes before the start of the test. The default moves with the clock.
    end_s: i64,
}

impl Site {
    /// Narthex lacks the first ten minutes and the last one, and has a second site. Three metrics have a fault there.
    fn start() -> Result<Option<Site>> {
        harness::use_real_clock();
        let tool = Tool::new()?;
        let Some(prometheus) = Setup::prometheus(&tool.path("prometheus"))? else { return Ok(None) };
        let config = "global: {scrape_interval: 15s, external_labels: {cluster: eu, replica: a}}";
        let mut prometheus = prometheus.with_config(config).start()?;
        let mut narthex = Setup::narthex(&tool.path("narthex"))?.start()?;
        // Off the steps of queries, so that Prometheus 2 has the same samples in each range.
        let end_ms = now_ms() / STEP_MS * STEP_MS - 7;
        let mut original = Vec::new();
        let mut central = Vec::new();
        for name in ["up", "work_total", "no_series", "no_sample", "wrong_value"] {
            for pod in ["a.1", "b", "c"] {
                let mut one = series(name, pod, end_ms, |n| if name == "work_total" { n as f64 / 3.0 } else { 1.0 });
                original.push(one.clone());
                central.push(with_label(one.clone(), "cluster", "us"));
                match (name, pod) {
                    ("no_series", "b") => continue,
                    ("no_sample", "b") => drop(one.samples.remove(100)),
                    ("wrong_value", "b") => one.samples[100].1 = 1.01,
                    _ => {}
                }
                one.samples = one.samples[40..one.samples.len() - 4].to_vec();
                central.push(with_label(one, "cluster", "eu"));
            }
        }
        let own_label = with_label(series("health", "a", end_ms, |_| 1.0), "cluster", "search");
        original.push(own_label.clone());
        central.push(own_label);
        original.push(series("of_standby", "a", end_ms, |n| n as f64));
        central.push(with_label(series("of_standby", "a", end_ms - 1000, |n| n as f64 + 0.5), "cluster", "eu"));
        write::push(&mut prometheus.client, &original)?;
        write::push(&mut narthex.client, &central)?;
        Ok(Some(Site { tool, narthex, prometheus, end_s: end_ms / 1000 - 120 }))
    }

    fn command(&self, file: &str, flags: &str) -> Result<String> {
        fs::write(self.tool.path("queries"), file)?;
        let urls = format!("--url={} --reference={}", self.narthex.setup.address(), self.prometheus.setup.address());
        Ok(format!("compare {urls} --end={} queries {flags}", self.end_s).trim().to_owned())
    }

    fn check(&self, file: &str, flags: &str, code: i32, words: &[&str]) -> Result<()> {
        self.tool.check(&self.command(file, flags)?, code, words)
    }

    fn json(&self, file: &str, flags: &str) -> Result<Value> {
        let mut command = process::command(&binary()?);
        command.arg("tool").args(self.command(file, flags)?.split(' ')).arg("--format=json");
        let output = command.current_dir(self.tool.path("")).env("no_proxy", "*").output()?;
        serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))
    }
}

#[test]
fn a_missing_series_a_missing_sample_and_a_wrong_value_are_differences() -> Result<()> {
    let Some(site) = Site::start()? else { return Ok(()) };
    for (query, words) in [
        ("no_series", r#"Narthex has nothing and the reference 1 for no_series{job="api", pod="b"}"#),
        ("count_over_time(no_sample[1m])", "Narthex has 3 and the reference 4"),
        ("sum(wrong_value)", "Narthex has 3.01 and the reference 3"),
        ("topk(1, no_series) * 2 + on () group_left () count(no_series)", "Narthex has"),
    ] {
        site.check(
            query,
            "",
            3,
            &["different: queries:1", words, "the raw samples differ too", "0 equal, 1 different"],
        )?;
    }
    site.check("wrong_value", "--tolerance=2%", 0, &["1 equal, 0 different"])?;
    site.check("of_standby", "", 3, &["the raw samples have other timestamps"])?;
    site.check("of_standby", "--tolerance=5%", 0, &["1 equal"])?;
    site.check("no_series", "--tolerance=50%", 3, &[])?;
    site.check("sum by (cluster) (up) / sum(up)", "", 3, &["the raw samples of that point are equal"])?;
    let found = site.json("sum(wrong_value)", "")?;
    let difference = &found["queries"][0]["difference"];
    ensure!(difference["narthex"] == json!(["3.01"]) && difference["rawSamples"] == "different", "{found}");
    ensure!(found["narthex"]["latency"]["totalSeconds"].as_f64() > Some(0.0), "{found}");
    Ok(())
}

#[test]
fn a_dashboard_is_equal_within_the_labels_and_the_time_that_both_servers_have() -> Result<()> {
    let Some(site) = Site::start()? else { return Ok(()) };
    let queries = [
        (r#"sum by (pod) (rate(work_total{cluster="$cluster", pod=~"$pod"}[$__rate_interval]))"#, "equal"),
        ("sum(increase(work_total[$__range]))", "equal"),
        ("up * on (job) group_left () topk by (job) (1, up)", "equal"),
        ("absent(unknown) or vector(0)", "equal"),
        ("unknown", "empty"),
        ("rate(work_total[35m])", "skipped"),
        ("health", "skipped"),
        ("sum(", "skipped"),
    ];
    let variables = json!([
        {"name": "pod", "type": "query", "query": "label_values(up{job=\"$job\"}, pod)", "includeAll": true},
        {"name": "job", "type": "query", "query": "label_values(up{cluster=\"$cluster\"}, job)"},
        {"name": "cluster", "type": "query", "query": "label_values(up, cluster)"},
    ]);
    let panels = json!([{"title": "P", "targets": queries.map(|(expr, _)| json!({"expr": expr}))}]);
    let dashboard =
        json!({"time": {"from": "now-6h"}, "templating": {"list": variables}, "panels": panels}).to_string();
    let found = site.json(&dashboard, "")?;
    for (index, (query, status)) in queries.iter().enumerate() {
        ensure!(found["queries"][index]["status"] == *status, "{query}: {found}");
    }
    ensure!(found["queries"][0]["query"].as_str().is_some_and(|query| query.contains(r"(a\\.1|b|c)")), "{found}");
    let summary = "4 equal, 0 different, 1 empty on both, 0 failed, 3 skipped";
    site.check(&dashboard, "", 0, &[r#"restricted to {cluster="eu"}"#, "latency of the reference", summary])?;
    site.check(&dashboard, "--var=cluster=eu --var=pod=b --verbose", 0, &[r#"pod=~"b""#, summary])?;
    site.check("up", "", 0, &[r#"Narthex does not store {replica="a"}"#])?;
    site.check(&dashboard, "--var=work=1", 1, &["--var sets work, which no file uses"])?;
    site.check("up", "--match={}", 3, &["not restricted"])?;
    site.check("up", "--match={} --ignore-label=cluster", 3, &["2 series that differ only in ignored labels"])?;
    site.check("no_series", r#"--match={cluster="us"}"#, 0, &["1 equal"])?;
    site.check("up", r#"--match={cluster="asia"}"#, 1, &[r#"has no result for count(up{cluster=~"asia"})"#])?;
    site.check("up", "--start=-1h", 3, &["Narthex has nothing"])?;
    site.check("unknown\nhealth", "", 1, &["nothing was compared"])
}

/// A server whose every series has the value 1, and whose `topk` chooses `pod`. Returns the heads of its requests.
fn fake_api(pod: &'static str) -> Result<(String, mpsc::Receiver<String>)> {
    let (sender, requests) = mpsc::channel();
    let address = fake_server::listen(move |head, body| {
        drop(sender.send(head.to_owned()));
        let body = String::from_utf8_lossy(body);
        let mut pods = if body.contains("topk") { vec![pod] } else { vec!["a", "b"] };
        // The operands of this join are equal, and its result is not.
        if pod == "a" && body.contains("unless") {
            pods.clear();
        }
        let result = Vec::from_iter(pods.iter().map(|pod| json!({"metric": {"pod": pod}, "values": [[1, "1"]]})));
        let response = json!({"status": "success", "data": {"resultType": "matrix", "result": result}});
        let is_known = head.contains("/query") && !(pod == "a" && body.contains("broken"));
        let status = if is_known { "200 OK" } else { "404 Not Found" };
        Page { status, content_type: "application/json", body: response.to_string().into() }
    })?;
    Ok((address, requests))
}

#[test]
fn ties_are_equal_failures_are_not_and_each_server_gets_only_its_credentials() -> Result<()> {
    let tool = Tool::new()?;
    let (narthex, of_narthex) = fake_api("a")?;
    let (reference, of_reference) = fake_api("b")?;
    fs::write(tool.path("token"), "secret\n")?;
    fs::write(tool.path("other"), "other\n")?;
    let credentials = "--tenant=one --token-file=token --reference.tenant=two --reference.token-file=other";
    let command =
        format!("compare --url={narthex} --reference={reference} {credentials} --start=-1h --verbose queries");
    fs::write(tool.path("queries"), format!("topk(1, up)\ntopk(1, up){}\n", " * 1".repeat(980)))?;
    tool.check(&command, 0, &["breaks a tie", "2 equal"])?;
    fs::write(tool.path("queries"), "topk(1, up) unless up")?;
    tool.check(&command, 3, &["1 different"])?;
    let variables = json!({"list": [{"name": "job", "type": "query", "query": "label_values(job)"}]});
    let panels = json!([{"targets": [{"expr": "up"}, {"expr": "up{job='$job'}"}]}]);
    fs::write(tool.path("queries"), json!({"templating": variables, "panels": panels}).to_string())?;
    tool.check(&command, 1, &["set it with --var", "1 equal, 0 different, 0 empty on both, 1 failed, 1 skipped"])?;
    tool.check(&format!("compare --url={narthex} --reference=http://{narthex}/ queries"), 1, &["the same server"])?;
    fs::write(tool.path("queries"), "up\nbroken\n")?;
    tool.check(&command, 1, &["failed: queries:2", "status 404", "1 equal, 0 different, 0 empty on both, 1 failed"])?;
    for (requests, tenant, token) in
        [(of_narthex, "orgid: one", "bearer secret"), (of_reference, "orgid: two", "bearer other")]
    {
        let heads = Vec::from_iter(requests.try_iter());
        let is_right =
            |head: &String| head.contains(tenant) && head.contains(token) && head.matches("bearer").count() == 1;
        ensure!(!heads.is_empty() && heads.iter().all(is_right), "{heads:?}");
    }
    Ok(())
}
