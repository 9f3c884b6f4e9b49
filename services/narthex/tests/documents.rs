//! Compares the documentation, alerts and dashboards with the code: named files, functions, limits and metrics exist,
//! and no link is broken.
#![expect(clippy::unwrap_used, reason = "a test, though not all of it stands in test functions")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Component, Path, PathBuf};

use promql_engine::Limits;

const ROOT: &str = "../..";

/// Reads all files with this extension below `folder`, except in folders of tools and builds.
fn read_files(folder: &Path, extension: &str, found: &mut BTreeMap<PathBuf, String>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap();
        if path.is_dir() {
            if !name.starts_with('.') && !["target", "node_modules", "data"].contains(&name) {
                read_files(&path, extension, found);
            }
        } else if path.extension().is_some_and(|e| e == extension) {
            found.insert(path.clone(), fs::read_to_string(&path).unwrap());
        }
    }
}

fn documents() -> BTreeMap<PathBuf, String> {
    let mut found = BTreeMap::new();
    read_files(Path::new(ROOT), "md", &mut found);
    found
}

fn sources() -> BTreeMap<PathBuf, String> {
    let mut found = BTreeMap::new();
    read_files(Path::new(ROOT), "rs", &mut found);
    found
}

fn page(path: &str) -> String {
    fs::read_to_string(Path::new(ROOT).join(path)).unwrap()
}

/// The texts between backticks.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

/// The words of a source file outside of comments, in which an old name may survive.
fn words_of_code(text: &str) -> BTreeSet<&str> {
    text.lines().filter(|line| !line.trim_start().starts_with("//")).flat_map(words).collect()
}

/// Checks references such as `close.rs` and `cut.rs: Cut::write`: the file exists and its code has the names.
#[test]
fn source_files_and_functions_that_documents_name_exist() {
    let all = sources();
    let mut checked = 0;
    let mut missing = Vec::new();
    for (document, text) in documents() {
        for quoted in quoted(&text) {
            let named = quoted.split_once(".rs").filter(|(file, _)| !file.contains([' ', '\n', '*']));
            let Some((file, rest)) = named else { continue };
            let has_all = |(path, text): (&PathBuf, &String)| {
                path.ends_with(format!("{file}.rs"))
                    && words(rest).collect::<BTreeSet<_>>().is_subset(&words_of_code(text))
            };
            if !all.iter().any(has_all) {
                missing.push(format!("{}: {quoted}", document.display()));
            }
            checked += 1;
        }
    }
    assert!(checked > 200 && missing.is_empty(), "{missing:#?} of {checked}");
}

/// Checks names without a file, such as `Appender` and `Cut::write`, on the pages about the code.
#[test]
fn functions_and_types_that_documents_name_exist() {
    const PAGES: [&str; 6] = ["CONTRIBUTING", "architecture", "decisions", "glossary", "guarantees", "replication"];
    let mut all = sources();
    read_files(Path::new(ROOT), "proto", &mut all);
    let known: BTreeSet<&str> = all.values().flat_map(|text| words_of_code(text)).collect();
    let is_about_code = |path: &Path| {
        PAGES.iter().any(|page| path.ends_with(format!("{page}.md"))) || path.iter().any(|part| part == "internals")
    };
    // A word in lower case without an underscore may be a binary, a folder or a crate.
    let is_name = |text: &&str| {
        let is_path = text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == ':');
        is_path && (text.contains(['_', ':']) || text.starts_with(char::is_uppercase))
    };
    let mut checked = 0;
    let mut missing = Vec::new();
    for (document, text) in documents().into_iter().filter(|(path, _)| is_about_code(path)) {
        for name in quoted(&text).filter(is_name) {
            // Counters are registered without their suffix.
            if !words(name).all(|word| known.contains(word) || known.contains(word.trim_end_matches("_total"))) {
                missing.push(format!("{}: {name}", document.display()));
            }
            checked += 1;
        }
    }
    assert!(checked > 100 && missing.is_empty(), "{missing:#?} of {checked}");
}

/// The anchors that GitHub generates for headings.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut is_code = false;
    for line in text.lines() {
        is_code ^= line.starts_with("```");
        if is_code || !line.starts_with('#') {
            continue;
        }
        let heading = line.trim_start_matches('#').trim().to_lowercase();
        let kept = heading.chars().filter(|c| c.is_alphanumeric() || [' ', '-', '_'].contains(c));
        let anchor: String = kept.map(|c| if c == ' ' { '-' } else { c }).collect();
        let more = (1..).map(|n| format!("{anchor}-{n}"));
        let free = std::iter::once(anchor.clone()).chain(more).find(|anchor| !found.contains(anchor));
        found.extend(free);
    }
    found
}

/// The targets of `[text](target)` outside of code.
fn links(text: &str) -> Vec<&str> {
    let mut found = Vec::new();
    let mut is_code = false;
    for line in text.lines() {
        is_code ^= line.starts_with("```");
        if !is_code && !line.starts_with("    ") {
            found.extend(line.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0)));
        }
    }
    found
}

/// Turns `docs/../README.md` into `README.md`.
fn normalized(path: &Path) -> PathBuf {
    let mut out = PathBuf::new();
    for part in path.components() {
        if part == Component::ParentDir {
            out.pop();
        } else {
            out.push(part);
        }
    }
    out
}

/// A message if the link has no target.
fn broken(from: &Path, link: &str, documents: &BTreeMap<PathBuf, String>) -> Option<String> {
    if link.starts_with("http://") || link.starts_with("https://") {
        return None;
    }
    let (file, anchor) = link.split_once('#').map_or((link, None), |(file, anchor)| (file, Some(anchor)));
    let to = if file.is_empty() { from.to_owned() } else { from.parent().unwrap().join(file) };
    let has_anchor = |anchor: &str| documents.get(&normalized(&to)).is_some_and(|text| anchors(text).contains(anchor));
    let is_good = to.exists() && anchor.is_none_or(has_anchor);
    (!is_good).then(|| format!("{}: {link}", from.display()))
}

#[test]
fn links_between_documents_lead_to_pages_and_headings_that_exist() {
    let root = fs::canonicalize(ROOT).unwrap();
    let mut documents = BTreeMap::new();
    read_files(&root, "md", &mut documents);
    let checked: Vec<(&PathBuf, &str)> =
        documents.iter().flat_map(|(path, text)| links(text).into_iter().map(move |link| (path, link))).collect();
    let found: Vec<String> = checked.iter().filter_map(|(path, link)| broken(path, link, &documents)).collect();
    assert!(checked.len() > 50 && found.is_empty(), "broken links: {found:#?} of {}", checked.len());
    let readme = root.join("README.md");
    for bad in ["docs/no-such-page.md", "docs/reference/flags.md#no-such-heading", "#no-such-heading"] {
        assert!(broken(&readme, bad, &documents).is_some(), "{bad} is not found to be broken");
    }
}

#[test]
fn the_page_of_features_lists_those_of_the_cluster() {
    let page = page("docs/reference/features.md");
    let names = |features: cluster::Features| Vec::from_iter(features.iter().map(cluster::Feature::as_str));
    let required = page.split("\n\n").find(|paragraph| paragraph.contains("enable these at once")).unwrap();
    assert_eq!(Vec::from_iter(quoted(required)), names(cluster::Features::REQUIRED));
    let listed = page.lines().filter(|line| line.starts_with("| `")).filter_map(|row| quoted(row).next());
    assert_eq!(Vec::from_iter(listed), names(cluster::Features::ALL.except(cluster::Features::REQUIRED)));
}

/// Formats 50000000 as `50,000,000`.
fn with_commas(n: u64) -> String {
    let digits = n.to_string();
    let parts: Vec<&str> = digits.as_bytes().rchunks(3).rev().map(|part| std::str::from_utf8(part).unwrap()).collect();
    parts.join(",")
}

#[test]
fn the_page_of_limits_has_those_of_queries() {
    let page = page("docs/reference/limits.md");
    let Limits { samples_max, series_max, chunk_bytes_max, steps_max } = Limits::default();
    for (limit, value) in [
        ("points per series of a range query", with_commas(steps_max)),
        ("samples held by a query (`--query.max-samples`)", with_commas(samples_max)),
        ("series per selector, and of all selectors of a query", with_commas(series_max)),
        ("bytes of encoded chunks that a query reads", format!("{} GiB", chunk_bytes_max >> 30)),
    ] {
        let row = format!("| {limit} | {value} |");
        assert!(page.contains(&row), "docs/reference/limits.md does not have {row}");
    }
}

/// The names of all metrics in the sources, without the suffix `_total`, each with the next text, which is its help.
fn exported_metrics() -> BTreeMap<String, String> {
    const PREFIXES: [&str; 4] = ["narthex_", "prometheus_", "process_", "go_"];
    let mut found = BTreeMap::new();
    for (path, text) in sources() {
        let is_binary = ["crates", "services"].iter().any(|part| path.starts_with(Path::new(ROOT).join(part)))
            && !path.components().any(|part| part.as_os_str() == "tests");
        if !is_binary || !text.contains("prometheus_client") {
            continue;
        }
        let binary = text.split("#[cfg(test)]").next().unwrap();
        let parts: Vec<&str> = binary.split('"').collect();
        for (index, literal) in parts.iter().enumerate() {
            if !PREFIXES.iter().any(|prefix| literal.starts_with(prefix)) {
                continue;
            }
            let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
            assert!(literal.chars().all(is_name), "{}: write the metric's name out: {literal}", path.display());
            found.insert(literal.to_string(), parts.get(index + 2).unwrap_or(&"").to_string());
        }
    }
    found
}

/// The metric of a row, without the suffix `_total`.
fn metric_of(line: &str) -> Option<&str> {
    let (name, _) = line.strip_prefix("| `")?.split_once('`')?;
    Some(name.strip_suffix("_total").unwrap_or(name))
}

/// Removes the rows of metrics that do not exist. Adds a row for each new one, behind that with the most similar name.
fn generate_metrics(page: &str, exported: &BTreeMap<String, String>) -> String {
    let is_current = |line: &&str| metric_of(line).is_none_or(|name| exported.contains_key(name));
    let mut lines: Vec<String> = page.split('\n').filter(is_current).map(str::to_owned).collect();
    for (name, help) in exported {
        if lines.iter().all(|line| metric_of(line) != Some(name)) {
            let common = |other: &str| other.bytes().zip(name.bytes()).take_while(|(a, b)| a == b).count();
            let nearest = (0..lines.len()).max_by_key(|index| metric_of(&lines[*index]).map(common)).unwrap();
            lines.insert(nearest + 1, format!("| `{name}` | | {help} | |"));
        }
    }
    lines.join("\n")
}

#[test]
fn the_page_of_metrics_is_generated() {
    let exported = exported_metrics();
    assert!(exported.len() > 50, "{exported:?}");
    harness::check_generated("docs/reference/metrics.md", |page| generate_metrics(page, &exported));
}

#[test]
fn generating_adds_and_removes_rows_of_metrics() {
    let exported = BTreeMap::from(["a_x", "a_y", "b_x"].map(|name| (name.to_owned(), "Help".to_owned())));
    let page = generate_metrics("text\n| `a_x_total` | kept |\n| `gone` |\n| `b_x` | kept |\n", &exported);
    assert_eq!(page, "text\n| `a_x_total` | kept |\n| `a_y` | | Help | |\n| `b_x` | kept |\n");
}

/// The names of Prometheus' own metrics in a text, without the suffixes of their series.
fn prometheus_metrics(text: &str) -> BTreeSet<String> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let names = words.filter(|word| word.starts_with("prometheus_") || word.starts_with("process_"));
    let without_suffix = |name: &str| {
        let suffix = ["_total", "_sum", "_count", "_bucket"].into_iter().find_map(|suffix| name.strip_suffix(suffix));
        suffix.unwrap_or(name).to_owned()
    };
    names.map(without_suffix).collect()
}

/// Metrics in the official *Getting started*, and in the dashboards of the Prometheus mixin.
const READ_BY_DASHBOARDS: &str = "prometheus_target_interval_length_seconds prometheus_tsdb_head_chunks_created_total \
    process_start_time_seconds prometheus_build_info prometheus_engine_query_duration_seconds \
    prometheus_sd_discovered_targets prometheus_target_interval_length_seconds_sum \
    prometheus_target_scrapes_exceeded_body_size_limit_total prometheus_target_scrapes_exceeded_sample_limit_total \
    prometheus_target_scrapes_sample_duplicate_timestamp_total prometheus_target_scrapes_sample_out_of_bounds_total \
    prometheus_target_scrapes_sample_out_of_order_total prometheus_target_sync_length_seconds_sum \
    prometheus_tsdb_head_chunks prometheus_tsdb_head_samples_appended_total prometheus_tsdb_head_series \
    prometheus_tsdb_wal_segment_current prometheus_wal_watcher_current_segment \
    prometheus_remote_storage_shards prometheus_remote_storage_samples_total";

/// Metrics in awesome-prometheus-alerts that the mixin does not read.
const READ_BY_PUBLISHED_ALERTS: &str = "prometheus_template_text_expansion_failures_total \
    prometheus_rule_group_last_duration_seconds prometheus_rule_group_interval_seconds \
    prometheus_tsdb_checkpoint_creations_failed_total prometheus_tsdb_checkpoint_deletions_failed_total \
    prometheus_tsdb_head_truncations_failed_total prometheus_tsdb_wal_corruptions_total \
    prometheus_tsdb_wal_truncations_failed_total";

#[test]
fn metrics_of_the_prometheus_mixin_are_exported_or_listed_as_missing() {
    let page = page("docs/reference/metrics.md");
    let (_, missing) = page.split_once("## Not exported").unwrap();
    let (groups, missing): (Vec<&str>, Vec<&str>) = quoted(missing).partition(|name| name.ends_with('…'));
    let exported = exported_metrics();
    let missing = prometheus_metrics(&missing.join(" "));
    let is_missing = |name: &String| {
        missing.contains(name) || groups.iter().any(|group| name.starts_with(group.trim_end_matches('…')))
    };
    let rules = harness::conformance::path("mixins").map(|folder| fs::read_to_string(folder.join("prometheus.yaml")));
    let read = prometheus_metrics(&format!(
        "{READ_BY_DASHBOARDS} {READ_BY_PUBLISHED_ALERTS} {}",
        rules.transpose().unwrap().unwrap_or_default()
    ));
    let unknown: Vec<&String> = read.iter().filter(|name| !exported.contains_key(*name) && !is_missing(name)).collect();
    assert!(
        unknown.is_empty(),
        "export these metrics, or list them in docs/reference/metrics.md as not exported: {unknown:?}"
    );
    let stale: Vec<&String> = exported.keys().filter(|name| is_missing(name)).collect();
    assert!(stale.is_empty(), "docs/reference/metrics.md lists metrics as not exported that are exported: {stale:?}");
}

const RUNBOOKS: &str = "docs/runbooks.md";

/// The dashboards of `deploy/mixin`, by file.
fn dashboards() -> BTreeMap<PathBuf, String> {
    let mut found = BTreeMap::new();
    read_files(&Path::new(ROOT).join("deploy/mixin/dashboards"), "json", &mut found);
    assert!(!found.is_empty(), "deploy/mixin has no dashboards");
    found
}

#[test]
fn metrics_that_alerts_dashboards_and_runbooks_name_exist() {
    let metrics = page("docs/reference/metrics.md");
    let (metrics, _) = metrics.split_once("## Not exported").unwrap();
    let is_metric = |name: &str| metrics.contains(&format!("| `{name}` |"));
    let mut texts = dashboards();
    for path in [RUNBOOKS, "deploy/mixin/alerts.yml", "deploy/mixin/tests.yml"] {
        texts.insert(path.into(), page(path));
    }
    let mut checked = 0;
    for (path, text) in texts {
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let prefixes = ["narthex_", "prometheus_", "process_"];
        for name in words.filter(|word| prefixes.iter().any(|prefix| word.starts_with(prefix))) {
            let histogram = ["_bucket", "_sum", "_count"].into_iter().find_map(|suffix| name.strip_suffix(suffix));
            let exists = is_metric(name) || histogram.is_some_and(is_metric);
            assert!(exists, "{}: docs/reference/metrics.md has no {name}", path.display());
            checked += 1;
        }
    }
    assert!(checked > 200, "{checked}");
}

#[test]
fn each_alert_has_a_runbook_and_a_test() {
    let alerts = page("deploy/mixin/alerts.yml");
    let tests = page("deploy/mixin/tests.yml");
    let runbooks = page(RUNBOOKS);
    let rules: Vec<&str> = alerts.split("- alert: ").skip(1).collect();
    let names: BTreeSet<&str> = rules.iter().filter_map(|rule| rule.lines().next()).collect();
    for rule in &rules {
        let name = rule.lines().next().unwrap();
        let runbook = format!("runbook: {RUNBOOKS}#{}\n", name.to_lowercase());
        for part in ["severity: ", "summary: ", "description: ", &runbook] {
            assert!(rule.contains(part), "{name} has no {part}");
        }
        let fires = [format!("alertname=\"{name}\", alertstate=\"firing\""), format!("alertname: {name}\n")];
        assert!(fires.iter().any(|text| tests.contains(text)), "deploy/mixin/tests.yml has no {name} that fires");
    }
    let sections: BTreeSet<&str> = runbooks.lines().filter_map(|line| line.strip_prefix("### ")).collect();
    let problems = health::ProblemName::KNOWN.iter().map(health::ProblemName::as_str);
    assert_eq!(sections, names.into_iter().chain(problems).collect());
}

#[test]
fn panels_of_dashboards_have_a_description_and_a_unit() {
    for (path, text) in dashboards() {
        let dashboard: serde_json::Value = serde_json::from_str(&text).unwrap();
        let panels = dashboard["panels"].as_array().unwrap();
        let ids: BTreeSet<Option<u64>> = panels.iter().map(|panel| panel["id"].as_u64()).collect();
        assert!(ids.len() == panels.len() && !ids.contains(&None), "{}: ids of panels", path.display());
        for panel in panels.iter().filter(|panel| panel["type"] != "row") {
            let has_text = |value: &serde_json::Value| value.as_str().is_some_and(|text| !text.is_empty());
            let is_whole = has_text(&panel["description"]) && has_text(&panel["fieldConfig"]["defaults"]["unit"]);
            let source = &panel["datasource"]["uid"];
            assert!(is_whole && source == "${datasource}", "{}: {panel}", path.display());
        }
    }
}

#[test]
fn the_page_of_the_protocol_lists_the_rules_that_can_be_left_out() {
    let code = page("crates/replication/src/rule.rs");
    let page = page("docs/internals/replication.md");
    let (_, variants) = code.split_once("pub enum ProtocolRule {").unwrap();
    let (variants, _) = variants.split_once('}').unwrap();
    let rules: BTreeSet<&str> = variants.lines().filter_map(|line| line.trim().strip_suffix(',')).collect();
    let (_, section) = page.split_once("## Rules").unwrap();
    let listed = section.lines().filter(|line| line.starts_with("| `")).filter_map(|row| quoted(row).next());
    assert_eq!(listed.collect::<BTreeSet<&str>>(), rules);
}

/// `limits.txt` has a line for each row of the pages: the beginning of its first cell, `|`, and its tests.
#[test]
fn each_limit_has_a_test() {
    let page = ["docs/reference/limits.md", "docs/internals/limits.md"].map(page).join("\n");
    let all = sources();
    let lines: Vec<&str> = page.lines().chain([""]).collect();
    let is_row = |pair: &&[&str]| pair[0].starts_with("| ") && !pair[1].starts_with("|-");
    let rows: Vec<&str> = lines.windows(2).filter(is_row).map(|pair| &pair[0][2..]).collect();
    let listed: Vec<(&str, &str)> = include_str!("limits.txt").lines().filter_map(|l| l.rsplit_once(" | ")).collect();
    let untested: Vec<_> = rows.iter().filter(|row| !listed.iter().any(|(start, _)| row.starts_with(start))).collect();
    assert!(
        rows.len() > 50 && untested.is_empty(),
        "name their tests in services/narthex/tests/limits.txt: {untested:#?}"
    );
    for (start, tests) in listed {
        assert!(rows.iter().any(|row| row.starts_with(start)), "no page of limits has a row {start:?}");
        for test in tests.split(' ') {
            let function = format!("fn {test}(");
            assert!(all.values().any(|text| text.contains(&function)), "{start}: there is no test {test}");
        }
    }
}
