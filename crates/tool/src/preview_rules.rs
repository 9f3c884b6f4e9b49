//! `narthex tool preview rules`: how often the alerts of rule files would have fired, beside the loaded rules.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use config::rule_files::{Rule, RuleGroup, RuleKind};
use model::{DurationMs, TimestampMs};
use promql::{parse_expr, quoted};
use rules::LoadOptions;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::console::{CommandOutcome, Console};
use crate::query::{self, Fields, HttpSender};
use crate::usage::printable;
use crate::{files, reasons};

pub struct PreviewRules {
    pub url: String,
    pub files: Vec<String>,
    pub load: LoadOptions,
    pub start: TimestampMs,
    pub end: TimestampMs,
    pub prints_json: bool,
    /// An alert that fires more often makes the exit code 3.
    pub firings_max: Option<u64>,
}

/// The groups of `/api/v1/rules`.
#[derive(Deserialize)]
struct LoadedGroup {
    name: String,
    interval: f64,
    limit: i64,
    rules: Vec<LoadedRule>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LoadedRule {
    name: String,
    query: String,
    /// `None` for a recording rule.
    duration: Option<f64>,
    #[serde(default)]
    keep_firing_for: f64,
    #[serde(default)]
    labels: BTreeMap<String, String>,
}

/// The server's response for one rule.
#[derive(Clone)]
struct Preview {
    interval: DurationMs,
    firings: u64,
    firing_seconds: f64,
    json: Value,
    warnings: Vec<String>,
}

/// The preview of a loaded rule, if there is one. Its failure is only a warning, because the file may fix that rule.
type LoadedPreview = Option<Result<Preview, String>>;

impl PreviewRules {
    pub fn run(&self, send: HttpSender<'_>, console: &mut Console<'_>) -> io::Result<CommandOutcome> {
        let groups = match self.read_files() {
            Ok(groups) => groups,
            Err(problem) => return console.fail(problem),
        };
        let mut warned = BTreeSet::new();
        let (loaded, list_warnings) = match self.loaded_groups(send) {
            Ok(listed) => listed,
            Err(problem) => return console.fail(format!("list the loaded rules: {problem}")),
        };
        warn(&list_warnings, &mut warned, console)?;
        let mut outcome = CommandOutcome::Good;
        let mut listed = Vec::new();
        let all = groups.iter().flat_map(|(file, group)| group.rules.iter().map(move |rule| (file, group, rule)));
        let records = all.clone().filter(|(.., rule)| !matches!(rule.kind, RuleKind::Alerting { .. }));
        let changed =
            Vec::from_iter(records.filter_map(|(_, group, rule)| self.recording_warning(group, rule, &loaded)));
        warn(&changed, &mut warned, console)?;
        let alerts = all.filter(|(.., rule)| matches!(rule.kind, RuleKind::Alerting { .. }));
        for (file, group, rule) in alerts.clone() {
            let is_ambiguous = alerts.clone().filter(|(.., other)| other.name() == rule.name()).count() > 1;
            let name = printable(&if is_ambiguous { name_with_labels(group, rule) } else { rule.name().to_owned() });
            let (mut new, old) = match self.compare(group, rule, &loaded, send) {
                Ok((new, None)) if !list_warnings.is_empty() => {
                    (new, Some(Err("it may be missing from the server's list".to_owned())))
                }
                Ok(previews) => previews,
                Err(problem) => {
                    outcome = console.fail(format!("{file}: {name}: {}", printable(&problem)))?;
                    continue;
                }
            };
            let of_loaded = match &old {
                Some(Ok(old)) => Vec::from_iter(old.warnings.iter().filter(|w| !new.warnings.contains(w))),
                Some(Err(problem)) => vec![problem],
                None => Vec::new(),
            };
            new.warnings.extend(of_loaded.into_iter().map(|text| format!("the loaded rule {name}: {text}")));
            warn(&new.warnings, &mut warned, console)?;
            if !self.prints_json {
                writeln!(console.out, "{name}: {}", summary(&new, old.as_ref()))?;
                reasons::print(&name, &new.json, console.err)?;
            }
            if let Some(max) = self.firings_max.filter(|max| new.firings > *max) {
                writeln!(console.err, "{file}: {name} would have fired more often than --max-firings={max}")?;
                outcome = if outcome == CommandOutcome::Failed { outcome } else { CommandOutcome::Lint };
            }
            let old = old.map(|old| match old {
                Ok(old) => json!({"firings": old.firings, "firingSeconds": old.firing_seconds}),
                Err(problem) => json!({"error": problem}),
            });
            listed.push(
                    json!({"file": file, "group": group.name, "preview": new.json, "loaded": old, "warnings": new.warnings}),
                );
        }
        if self.prints_json {
            writeln!(console.out, "{}", Value::Array(listed))?;
        } else if listed.is_empty() && outcome == CommandOutcome::Good {
            writeln!(console.err, "the files have no alerting rules")?;
        }
        Ok(outcome)
    }

    fn read_files(&self) -> Result<Vec<(&str, RuleGroup)>, String> {
        let mut groups = Vec::new();
        for file in &self.files {
            groups.extend(files::rule_groups(file, &self.load)?.into_iter().map(|(_, group)| (file.as_str(), group)));
        }
        Ok(groups)
    }

    fn loaded_groups(&self, send: HttpSender<'_>) -> Result<(Vec<LoadedGroup>, Vec<String>), String> {
        let fields: Fields = vec![("exclude_alerts", "true".to_owned())];
        let (mut data, warnings) = query::get(&self.url, "/api/v1/rules", &fields, send)?;
        let groups = data.get_mut("groups").map(Value::take).unwrap_or_default();
        Ok((serde_json::from_value(groups).map_err(|e| format!("bad_response: {e}"))?, warnings))
    }

    /// A warning unless a loaded recording rule has the same name, expression and labels.
    fn recording_warning(&self, group: &RuleGroup, rule: &Rule, loaded: &[LoadedGroup]) -> Option<String> {
        let all = loaded.iter().flat_map(|group| &group.rules);
        let named = Vec::from_iter(all.filter(|old| old.duration.is_none() && old.name == rule.name()));
        let query = self.without_annotations(rule.clone()).expr;
        let labels = group.labels_of(rule);
        let how = match named.is_empty() {
            true => "is not loaded, and previews read only stored results",
            false => "differs from the loaded one, whose stored results the previews read",
        };
        let is_loaded = named.iter().any(|old| old.query == query && old.labels == labels);
        (!is_loaded).then(|| format!("the recording rule {} {how}", rule.name()))
    }

    /// The previews of the rule, and of the loaded rule of its name. Among several, equal labels and then an equal name
    /// of the group decide.
    fn compare(
        &self,
        group: &RuleGroup,
        rule: &Rule,
        loaded: &[LoadedGroup],
        send: HttpSender<'_>,
    ) -> Result<(Preview, LoadedPreview), String> {
        let labels = group.labels_of(rule);
        let alone = |rule, interval, limit| RuleGroup {
            name: group.name.clone(),
            interval,
            query_offset: group.query_offset,
            source_tenants: group.source_tenants.clone(),
            // Previews are always aligned.
            is_aligned: false,
            limit,
            labels: BTreeMap::new(),
            rules: vec![rule],
        };
        let new_rule = Rule { labels: labels.clone(), ..rule.clone() };
        let new = self.preview(&alone(new_rule.clone(), group.interval, group.limit), send)?;
        let all = loaded.iter().flat_map(|group| group.rules.iter().map(move |rule| (group, rule)));
        let named = all.filter(|(_, old)| old.duration.is_some() && old.name == rule.name());
        let nearest = named.min_by_key(|(old_group, old)| (old.labels != labels, old_group.name != group.name));
        let Some((old_group, old)) = nearest else { return Ok((new, None)) };
        let interval = duration(old_group.interval);
        let old = old.to_rule();
        let is_unchanged = self.without_annotations(new_rule) == old && new.interval == interval;
        let old = match is_unchanged && group.limit == old_group.limit {
            true => Ok(new.clone()),
            false => self.preview(&alone(old, Some(interval), old_group.limit), send),
        };
        Ok((new, Some(old)))
    }

    /// The rule as [`LoadedRule::to_rule`] would return it.
    fn without_annotations(&self, mut rule: Rule) -> Rule {
        rule.expr = parse_expr(&rule.expr, &self.load.promql).expect("the file was checked").to_string();
        if let RuleKind::Alerting { annotations, .. } = &mut rule.kind {
            annotations.clear();
        }
        rule
    }

    /// Each rule has a request of its own, and so the whole timeout of a query.
    fn preview(&self, group: &RuleGroup, send: HttpSender<'_>) -> Result<Preview, String> {
        let [start, end] = [self.start, self.end].map(|time| query::shown(query::seconds(time.0)));
        let mut fields: Fields = vec![("group", group.to_yaml()), ("start", start), ("end", end)];
        if !self.prints_json {
            fields.push(("limit", "1".to_owned()));
        }
        let lacks_route = |problem: &str| problem.starts_with("client_error: client error: 404");
        let responded = query::post(&self.url, "/api/v1/preview", &fields, send);
        let (data, warnings) = responded.map_err(|problem| match lacks_route(&problem) {
            true => "the server has no previews; it must be one process or a querier".to_owned(),
            false => problem,
        })?;
        let json = data["rules"][0].clone();
        match (data["interval"].as_f64(), json["firings"].as_u64(), json["firingSeconds"].as_f64()) {
            (Some(interval), Some(firings), Some(firing_seconds)) => {
                Ok(Preview { interval: duration(interval), firings, firing_seconds, json, warnings })
            }
            _ => Err("bad_response: the response is no preview".to_owned()),
        }
    }
}

impl LoadedRule {
    fn to_rule(&self) -> Rule {
        let kind = RuleKind::Alerting {
            alert: self.name.clone(),
            for_duration: duration(self.duration.unwrap_or_default()),
            keep_firing_for: duration(self.keep_firing_for),
            annotations: BTreeMap::new(),
        };
        Rule { kind, expr: self.query.clone(), labels: self.labels.clone() }
    }
}

fn name_with_labels(group: &RuleGroup, rule: &Rule) -> String {
    let labels = group.labels_of(rule).into_iter().map(|(name, value)| format!("{name}={}", quoted(value.as_bytes())));
    format!("{}{{{}}}", rule.name(), Vec::from_iter(labels).join(", "))
}

/// Prints the warnings that are not in `warned` yet.
fn warn(warnings: &[String], warned: &mut BTreeSet<String>, console: &mut Console<'_>) -> io::Result<()> {
    let mut new = warnings.iter().filter(|warning| warned.insert((*warning).clone()));
    new.try_for_each(|warning| writeln!(console.err, "warning: {}", printable(warning)))
}

/// `14 times, now 3; for 3h in all, now 20m`
fn summary(new: &Preview, old: Option<&Result<Preview, String>>) -> String {
    let times = match new.firings {
        0 => "never".to_owned(),
        1 => "once".to_owned(),
        count => format!("{count} times"),
    };
    let (old_times, old_length) = match old {
        None => ("not loaded".to_owned(), String::new()),
        Some(Err(_)) => ("now unknown".to_owned(), String::new()),
        Some(Ok(old)) => (format!("now {}", old.firings), format!(", now {}", duration(old.firing_seconds))),
    };
    match new.firings {
        0 => format!("{times}, {old_times}"),
        _ => format!("{times}, {old_times}; for {} in all{old_length}", duration(new.firing_seconds)),
    }
}

#[expect(clippy::cast_possible_truncation, reason = "the server has written milliseconds")]
fn duration(seconds: f64) -> DurationMs {
    DurationMs((seconds * 1000.0).round() as i64)
}
