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
    /// Narthex lacks the first ten minutes and the last one, and has a second site. Some metrics have a fault there.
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
        original.push(with_label(series("dropped_health", "a", end_ms, |_| 1.0), "cluster", "search"));
        // Only the reference has a sample of these series in the last five minutes before `end_s`.
        for (pod, last_ms, offset_ms) in [("ended", end_ms - 410_000, -14_000), ("new", end_ms - 125_000, 14_000)] {
            let one = |at_ms| Series { samples: vec![(at_ms, 1.0)], ..series("churn", pod, end_ms, |_| 1.0) };
            original.push(one(last_ms));
            central.push(with_label(one(last_ms + offset_ms), "cluster", "eu"));
        }
        original.push(series("of_standby", "a", end_ms, |n| n as f64));
        central.push(with_label(series("of_standby", "a", end_ms - 1000, |n| n as f64 + 0.5), "cluster", "eu"));
        original.push(series("dropped", "a", end_ms, |_| 1.0));
        original.push(with_label(series("other", "a", end_ms, |_| 1.0), "team", "shop"));
        let mut stopped = series("stopped", "a", end_ms, |_| 1.0);
        original.push(stopped.clone());
        stopped.samples.truncate(100);
        central.push(with_label(stopped, "cluster", "eu"));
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

    /// Standard output, or standard error if there is none.
    fn output(&self, file: &str, flags: &str) -> Result<String> {
        let mut command = process::command(&binary()?);
        command.arg("tool").args(self.command(file, flags)?.split_whitespace());
        let output = command.current_dir(self.tool.path("")).env("no_proxy", "*").output()?;
        Ok(String::from_utf8(if output.stdout.is_empty() { output.stderr } else { output.stdout })?)
    }

    fn json(&self, file: &str, flags: &str) -> Result<Value> {
        let output = self.output(file, &format!("{flags} --format=json"))?;
        serde_json::from_str(&output).context(output)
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
            "--verbose",
            3,
            &["different: queries:1", words, "the raw samples differ too", "0 equal, 1 different"],
        )?;
    }
    site.check("wrong_value", "--tolerance=2%", 0, &["1 equal, 0 different"])?;
    site.check("of_standby", "", 3, &["the raw samples have other timestamps"])?;
    site.check("of_standby", "--tolerance=5%", 0, &["1 equal"])?;
    site.check("no_series", "--tolerance=50%", 3, &[])?;
    site.check("sum by (cluster) (up) / sum(up)", "", 3, &["the raw samples of that point are equal"])?;
    let found = site.json("sum(wrong_value)", "--latencies")?;
    let difference = &found["queries"][0]["difference"];
    ensure!(difference["narthex"] == json!(["3.01"]) && difference["rawSamples"] == "different", "{found}");
    ensure!(found["narthex"]["latency"]["totalSeconds"].as_f64() > Some(0.0), "{found}");
    check_series_are_compared(&site)
}

fn check_series_are_compared(site: &Site) -> Result<()> {
    let queries = "dropped == 0\nrate(dropped[1d])\nsum(dropped)\nup == 0\nvector(1)";
    let listed = "different series: dropped\n    in the last 28m, Narthex lacks 1 of 1 series, such as dropped{job=\"api\", pod=\"a\"}";
    let text = site.output(queries, &format!("--start={}", site.end_s - 28 * 60))?;
    ensure!(text.starts_with("compared 4 of 5 queries (80 %), and the series of 2 of 2 selectors\n"), "{text}");
    ensure!(text.contains(listed) && text.matches("read by queries:").count() == 3, "{text}");
    ensure!(!text.contains("different: ") && !text.contains("latency"), "{text}");
    site.check("dropped == 0", "", 3, &["0 equal, 1 different"])?;
    site.check("stopped == 0", "", 3, &["in the last 5m, Narthex lacks 1 of 1 series"])?;
    site.check("up == 0", "", 0, &["0 equal, 0 different, 1 empty"])?;
    site.check("vector(1)\nunknown == 0", "", 1, &["it reads no series", "nothing was compared"])?;
    for (variable, metric) in [
        ("label_values(dropped, job)", "dropped"),
        ("query_result(dropped)", "dropped"),
        ("dropped", "dropped"),
        ("label_values(team)", "other"),
    ] {
        let found = site.json(&dashboard(json!({"query": variable}), r#"up{job!="$v-"}"#), "")?;
        let differing = &found["differentMetrics"][0];
        ensure!(differing["metric"] == metric && differing["readBy"] == json!(["queries: D: variable v"]), "{found}");
    }
    Ok(())
}

#[test]
fn series_that_another_scraper_sees_seconds_later_are_no_difference() -> Result<()> {
    let Some(site) = Site::start()? else { return Ok(()) };
    site.check("churn == 0", "", 0, &["compared 1 of 1 queries"])
}

#[test]
fn a_missing_metric_with_its_own_site_label_is_a_difference() -> Result<()> {
    let Some(site) = Site::start()? else { return Ok(()) };
    site.check("up\ndropped_health == 0", "", 3, &["different series: dropped_health"])?;
    site.check("up\nhealth == 0", "", 0, &["the series of 2 of 2 selectors", "1 skipped"])
}

#[test]
fn a_variable_fails_if_only_narthex_rejects_its_query() -> Result<()> {
    let tool = Tool::new()?;
    let api = |status: &'static str| {
        fake_server::listen(move |head, body| {
            let vector = json!({"resultType": "vector", "result": [{"metric": {}, "value": [1, "1"]}]});
            let (status, data) = match (head.contains("/query"), String::from_utf8_lossy(body).contains("sum")) {
                (true, false) => ("200 OK", vector),
                (true, true) => (status, vector),
                (false, _) => (status, json!([])),
            };
            let body = json!({"status": "success", "data": data}).to_string().into();
            Page { status, content_type: "application/json", body }
        })
    };
    let (reference, working, limited) = (api("200 OK")?, api("200 OK")?, api("422 Unprocessable Entity")?);
    for query in ["label_values(up, job)", "label_names()", "up", "query_result(sum(up))"] {
        let variable = json!({"query": query, "includeAll": true, "allValue": ".*"});
        fs::write(tool.path("file"), dashboard(variable, "up{job=~'$v'}"))?;
        let command = |narthex: &str| format!("compare --url={narthex} --reference={reference} --start=-1h file");
        tool.check(&command(&working), 0, &["1 equal"])?;
        tool.check(&command(&limited), 1, &["failed: file: D: variable v"])?;
    }
    Ok(())
}

#[test]
fn rules_below_a_misspelled_key_do_not_pass() -> Result<()> {
    let tool = Tool::new()?;
    let ((narthex, _), (reference, _)) = (fake_api("a")?, fake_api("a")?);
    let compare = format!("compare --url={narthex} --reference={reference} --start=-1h all");
    let groups = "[{name: g, rules: [{alert: A, expr: up}]}]";
    fs::create_dir(tool.path("all"))?;
    fs::write(tool.path("all/good.yml"), format!("groups: {groups}"))?;
    fs::write(tool.path("all/other.yml"), "kind: Webhook\nwebhooks: [{name: w, rules: [{operations: [GET]}]}]")?;
    tool.check(&compare, 0, &["1 equal"])?;
    for (text, cause) in [
        (format!("groups: {}", groups.replace("rules", "rule")), "field rule not found"),
        (format!("groups: {}", groups.replace("name", "nam")), "field nam not found"),
        (format!("kind: PrometheusRule\nspec: {{grups: {groups}}}"), "1 of its rules are outside `groups`"),
    ] {
        fs::write(tool.path("all/bad.yml"), text)?;
        tool.check(&compare, 1, &["unreadable: all/bad.yml", cause])?;
        tool.check("check rules all", 1, &[cause])?;
    }
    Ok(())
}

#[test]
fn check_rules_reads_the_output_of_mimirtool() -> Result<()> {
    let tool = Tool::new()?;
    for (keys, expr, code, words) in [
        ("shop", "up", 0, "SUCCESS: 1 rules found"),
        ("rules shop", "up", 0, "SUCCESS: 2 rules found"),
        ("shop", "up ==", 1, "could not parse expression"),
        ("Groups", "up", 1, "field Groups not found"),
        ("rules", "up", 1, "field rules not found"),
    ] {
        let namespace = |key| format!("{key}: [{{name: g, rules: [{{record: {key}, expr: {expr}}}]}}]\n");
        fs::write(tool.path("file"), String::from_iter(keys.split(' ').map(namespace)))?;
        tool.check("check rules file", code, &[words])?;
    }
    Ok(())
}

#[test]
fn special_files_and_dashboards_without_json_are_named() -> Result<()> {
    let tool = Tool::new()?;
    let ((narthex, _), (reference, _)) = (fake_api("a")?, fake_api("a")?);
    fs::create_dir(tool.path("all"))?;
    let object =
        |name: &str, spec: Value| json!({"kind": "GrafanaDashboard", "metadata": {"name": name}, "spec": spec});
    let inline = object("inline", json!({"json": dashboard(json!({}), "up")}));
    fs::write(tool.path("all/list.json"), json!([inline, object("packed", json!({"gzipJson": "H4"}))]).to_string())?;
    std::os::unix::fs::symlink("/dev/null", tool.path("all/special.yml"))?;
    let words = ["skipped: all/list.json: packed", "all/special.yml: not a regular file", "1 equal"];
    tool.check(&format!("compare --url={narthex} --reference={reference} --start=-1h all"), 1, &words)
}

/// A dashboard with one query, and the variable `v`.
fn dashboard(mut variable: Value, query: &str) -> String {
    variable["name"] = "v".into();
    variable["type"] = "query".into();
    json!({"title": "D", "templating": {"list": [variable]}, "panels": [{"targets": [{"expr": query}]}]}).to_string()
}

fn check_variable_queries(site: &Site) -> Result<()> {
    for (query, regex, value) in [
        ("query_result(up)", r#"/",pod="(b)"} 1 /"#, "b"),
        (r#"up{pod="c"}"#, r#"/^up{job="api",pod="(.)"}$/"#, "c"),
        ("query_result(scalar(count(up)))", "", "3"),
        ("label_values({}, job)", "", "api"),
        ("label_names(ropp)", "/^[p-z].*/", "pod"),
        ("metrics(^work)", "", "work_total"),
    ] {
        let found = site.json(&dashboard(json!({"query": query, "regex": regex}), r#"up{job!="$v-"}"#), "")?;
        ensure!(found["queries"][0]["query"] == format!(r#"up{{job!="{value}-"}}"#), "{query}: {found}");
    }
    for (query, reason) in [(r#"up{zone="$v"}"#, "v is empty"), (r#"up{zone="$w"}"#, "w is not defined")] {
        let file = dashboard(json!({"query": "label_values(up, zone)"}), query);
        site.check(&file, "", 1, &[reason, "skipped for a variable: 1", "0 empty on both, 0 failed, 1 skipped"])?;
    }
    site.check(&dashboard(json!({"query": "label_values(up, zone)"}), r#"up{zone="$v"}"#), "--var=v=", 0, &["1 equal"])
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
        ("up * on (job) up", "skipped"),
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
    site.check(
        &dashboard,
        "--latencies",
        0,
        &[r#"restricted to {cluster="eu"}"#, "latency of the reference", summary],
    )?;
    site.check(&dashboard, "--var=cluster=eu --var=pod=b --verbose", 0, &[r#"pod=~"b""#, summary])?;
    site.check("up", "", 0, &[r#"Narthex does not store {replica="a"}"#])?;
    site.check(&dashboard, "--var=work=1", 1, &["--var sets work, which no file uses"])?;
    site.check("up", "--match={}", 3, &["not restricted"])?;
    site.check("up", "--match={} --ignore-label=cluster", 3, &["2 series that differ only in ignored labels"])?;
    site.check("no_series", r#"--match={cluster="us"}"#, 0, &["1 equal"])?;
    site.check("up", r#"--match={cluster="asia"}"#, 1, &[r#"has no result for count(up{cluster=~"asia"})"#])?;
    site.check("up", "--start=-1h", 3, &["Narthex has nothing"])?;
    site.check("unknown\nhealth", "", 1, &["nothing was compared"])?;
    check_variable_queries(&site)
}

#[test]
fn info_joins_within_the_site() -> Result<()> {
    harness::use_real_clock();
    let tool = Tool::new()?;
    let start = |name: &str| {
        Setup::narthex(&tool.path(name))?.with_flag("--enable-feature=promql-experimental-functions").start()
    };
    let (mut narthex, mut reference) = (start("narthex")?, start("reference")?);
    let end_ms = now_ms();
    let of_target = |name, instance| with_label(series(name, "a", end_ms, |_| 1.0), "instance", instance);
    // The second target has no info series, and `info` keeps its series.
    let original =
        [of_target("up", "1"), of_target("up", "2"), with_label(of_target("target_info", "1"), "version", "1")];
    write::push(&mut reference.client, &original)?;
    for site in ["eu", "us"] {
        write::push(&mut narthex.client, &original.clone().map(|series| with_label(series, "cluster", site)))?;
    }
    fs::write(tool.path("queries"), "info(up)\ninfo(up, {version=~'.*'})\ninfo(up, {version='1'})")?;
    let urls = format!("--url={} --reference={}", narthex.setup.address(), reference.setup.address());
    tool.check(&format!(r#"compare {urls} --match={{cluster="eu"}} queries"#), 0, &["3 equal"])
}

#[test]
fn folders_are_read_to_their_end_and_only_promql_is_sent() -> Result<()> {
    let tool = Tool::new()?;
    let (narthex, _) = fake_api("a")?;
    let (reference, requests) = fake_api("b")?;
    let command = |paths: &str| format!("compare --url={narthex} --reference={reference} --start=-1h {paths}");
    let alert = json!({"title": "A", "data": [{"model": {"expr": "rate(up[$__rate_interval])"}}]});
    for (name, text) in [
        ("all/a/broken.json", "{% raw %}\n{}".to_owned()),
        ("all/b/alerts.yml", json!({"apiVersion": 1, "groups": [{"name": "g", "rules": [alert]}]}).to_string()),
        ("all/.git/hidden.json", "{".to_owned()),
        ("none/README.md", "text".to_owned()),
    ] {
        fs::create_dir_all(tool.path(name).parent().context("a folder")?)?;
        fs::write(tool.path(name), text)?;
    }
    std::os::unix::fs::symlink("..", tool.path("all/b/loop"))?;
    let words = ["unreadable: all/a/broken.json: invalid JSON", "unreadable: gone: No such", "none: the folder has no"];
    tool.check(&command("gone none all"), 1, &[&words[..], &["1 equal", "unreadable files: 3"]].concat())?;
    tool.check(&command("all/a"), 1, &["broken.json: invalid JSON: key must be a string at line 1"])?;
    fs::write(tool.path("list"), "up\npassword is secret")?;
    fs::write(tool.path("variable"), dashboard(json!({"query": "SELECT secret"}), "up{job='$v'}"))?;
    tool.check(&command("list variable"), 1, &["failed: list:2", "cannot parse it", "1 failed, 1 skipped"])?;
    let requests = Vec::from_iter(requests.try_iter());
    ensure!(!requests.is_empty() && !requests.concat().contains("secret"), "{requests:?}");
    Ok(())
}

#[test]
fn missing_native_histograms_get_a_hint_and_large_selectors_are_counted() -> Result<()> {
    let tool = Tool::new()?;
    let api = |histograms: Value, count: &'static str| {
        fake_server::listen(move |_, body| {
            let body = String::from_utf8_lossy(body);
            let (status, result) = match ["last_over_time", "large", "count"].map(|word| body.contains(word)) {
                [true, true, true] => ("200 OK", json!([{"metric": {"__name__": "large"}, "value": [1, count]}])),
                [true, true, false] => ("422 Unprocessable Entity", json!([])),
                [true, false, _] => ("200 OK", histograms.clone()),
                [false, ..] => ("200 OK", json!([])),
            };
            let response = json!({"status": "success", "data": {"resultType": "vector", "result": result}});
            Page { status, content_type: "application/json", body: response.to_string().into() }
        })
    };
    let histogram = json!({"metric": {"__name__": "latency"}, "histogram": [1, {"count": "1", "sum": "1"}]});
    let (narthex, reference) = (api(json!([]), "90")?, api(json!([histogram]), "100")?);
    fs::write(tool.path("queries"), "latency\nlarge")?;
    let words = ["send_native_histograms: true", "lacks 10 of 100 series\n    read by queries:2"];
    tool.check(&format!("compare --url={narthex} --reference={reference} --start=-1h queries"), 3, &words)
}

/// A server whose every series has the value 1, and whose `topk` chooses `pod`. Returns its requests.
fn fake_api(pod: &'static str) -> Result<(String, mpsc::Receiver<String>)> {
    let (sender, requests) = mpsc::channel();
    let address = fake_server::listen(move |head, body| {
        let body = String::from_utf8_lossy(body);
        drop(sender.send(format!("{head}{body}")));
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
