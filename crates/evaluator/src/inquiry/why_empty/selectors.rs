//! Why a selector finds nothing, or too few samples.

use model::{DurationMs, Labels, METRIC_NAME, MatchOp, Matcher, TimeRange, TimestampMs, date};
use promql::ast::{AggregateOp, Expr, ExprKind, VectorSelector};
use rule_status::QueryFix;
use storage::LabelQuery;

use super::{FIXES_MAX, Finding, Findings, Obstacle, Search, Verdict, literal};
use crate::inquiry::{
    aggregate, call, equalities, metric_of, node, range_of, sample_interval, selector, whole_seconds,
};

/// How far before its window a selector's newest sample is searched. Each search reads more than the one before.
const SEARCHES: [DurationMs; 3] = [DurationMs::hours(1), DurationMs::hours(24), DurationMs::hours(7 * 24)];
/// These limits bound the work of comparing names, which is quadratic in their length.
const NAMES_MAX: usize = 100_000;
const NAME_BYTES_MAX: usize = 200;

/// Values of a label that counts outcomes: those for success, and examples of those for errors.
const OUTCOMES: [(&[&str], &[&str]); 3] = [
    (&["200", "201", "202", "204"], &["400", "401", "403", "404", "408", "429", "500", "501", "502", "503", "504"]),
    (&["OK"], &["Unknown", "Internal", "Unavailable", "DeadlineExceeded"]),
    (&["ok", "success", "succeeded"], &["error", "fail", "failed", "failure", "timeout"]),
];

/// One use of a selector.
#[derive(Clone, Copy)]
struct Use<'e> {
    part: &'e Expr,
    selector: &'e VectorSelector,
    /// `None` for an instant vector.
    range: Option<DurationMs>,
    /// The range, or else the lookback.
    window: DurationMs,
    /// The time at which the part is evaluated.
    at: TimestampMs,
    /// The end of the window, after `offset` and `@`.
    end: TimestampMs,
}

/// The series of a selector that has the newest sample.
struct Newest {
    labels: Labels,
    at: TimestampMs,
    /// The interval between the series' samples. `None` if it has only one sample.
    interval: Option<DurationMs>,
}

impl Use<'_> {
    /// The part with other matchers.
    fn with(&self, matchers: Vec<Matcher>) -> Expr {
        let VectorSelector { offset, at, edges, .. } = self.selector.clone();
        let selector = VectorSelector { offset, at, edges, ..selector(matchers) };
        match self.range {
            Some(range) => range_of(selector, range),
            None => node(ExprKind::Vector(selector)),
        }
    }

    /// The part with one matcher replaced or left out.
    fn changing(&self, index: usize, new: Option<Matcher>) -> Expr {
        let mut matchers = self.selector.matchers.clone();
        matchers.splice(index..=index, new);
        self.with(matchers)
    }

    fn name_matchers(&self) -> Vec<Matcher> {
        self.selector.matchers.iter().filter(|matcher| matcher.name() == METRIC_NAME).cloned().collect()
    }

    fn text(&self) -> String {
        text_of(self.selector.matchers.clone())
    }
}

impl Search<'_> {
    pub(super) async fn explain_selector(&mut self, part: &Expr, at: TimestampMs) -> Findings {
        let used = self.use_of(part, at)?;
        if reads_alerts(used.selector) {
            if let Some(finding) = self.explain_mistyped_alert(used).await {
                return Ok(vec![finding]);
            }
            let text = format!("All is well: no alert matches {}.", used.text());
            return Ok(vec![Finding::new("noAlerts", Verdict::Well, part, text)]);
        }
        if let Some(finding) = self.explain_absent_errors(used).await {
            return Ok(vec![finding]);
        }
        if let Some(newest) = self.newest(used, SEARCHES[0]).await? {
            return Ok(vec![self.explain_gap(used, newest).await]);
        }
        if self.query.may_be_empty {
            let text = format!("{} finds nothing now, and the rule may be empty.", used.text());
            return Ok(vec![Finding::new("mayBeEmpty", Verdict::Well, part, text)]);
        }
        for search in &SEARCHES[1..] {
            match self.newest(used, *search).await {
                Ok(Some(newest)) => return Ok(vec![self.explain_gap(used, newest).await]),
                Ok(None) => {}
                // The other reasons are only about the window.
                Err(_) => break,
            }
        }
        let names = used.name_matchers();
        if is_selective(&names) && !self.has_series(&used.with(names), at).await? {
            return Ok(vec![self.explain_metric(used).await]);
        }
        Ok(vec![self.explain_matchers(used).await?])
    }

    /// Explains a range selector `part` in which no series has more than one sample.
    pub(super) async fn explain_sparse_window(&mut self, part: &Expr, at: TimestampMs) -> Findings {
        let used = self.use_of(part, at)?;
        let newest = self.newest(used, SEARCHES[0]).await?.ok_or_else(Obstacle::unexplained)?;
        Ok(vec![self.explain_gap(used, newest).await])
    }

    fn use_of<'e>(&self, part: &'e Expr, at: TimestampMs) -> Result<Use<'e>, Obstacle> {
        let (selector, range) = match &part.kind {
            ExprKind::Vector(selector) => (selector, None),
            ExprKind::Matrix(matrix) => (&matrix.selector, Some(literal(&matrix.range)?)),
            _ => return Err(Obstacle::unexplained()),
        };
        let end = self.modified_time(at, selector.at, selector.offset.as_ref())?;
        Ok(Use { part, selector, range, window: range.unwrap_or(self.inquiry.params.lookback), at, end })
    }

    /// A finding if no rule has the selected `alertname`, and a rule has a similar one.
    async fn explain_mistyped_alert(&mut self, used: Use<'_>) -> Option<Finding> {
        let matchers = &used.selector.matchers;
        let index = matchers.iter().position(|m| m.name() == "alertname" && m.op() == MatchOp::Equal)?;
        let name = matchers[index].value();
        if self.query.alert_names.iter().any(|known| known == name) {
            return None;
        }
        let names = self.similar(name, self.query.alert_names.to_vec()).await;
        // Senders write the alerts of their own rules.
        if names.is_empty() || self.newest(used, SEARCHES[2]).await.ok()?.is_some() {
            return None;
        }
        let text = format!("No alerting rule here has the name {name}.{}", nearest("Nearest names", &names));
        let mut finding = Finding::new("noValue", self.absent(), used.part, text);
        for name in &names {
            let corrected = used.changing(index, Some(Matcher::equal("alertname", name))).to_string();
            finding.fixes.extend(self.editing(format!("Use {name}"), used.part.pos, &corrected).await);
        }
        Some(finding)
    }

    /// A series that counts errors exists only after the first one. If series of successes exist, the other matchers are correct.
    async fn explain_absent_errors(&mut self, used: Use<'_>) -> Option<Finding> {
        for (index, matcher) in used.selector.matchers.iter().enumerate() {
            let matches = |value: &&str| matcher.matches(value);
            let wanted = OUTCOMES.iter().filter(|(good, bad)| !good.iter().all(matches) && bad.iter().any(matches));
            let successes = Vec::from_iter(wanted.flat_map(|(good, _)| *good).filter(|value| !matches(value)));
            let others = used.changing(index, None);
            if successes.is_empty() || !is_selective(&others.selectors()[0].matchers) {
                continue;
            }
            let found = self.series(&others, used.at).await.ok()?;
            let mut values = found.samples.iter().filter_map(|sample| sample.labels.get(matcher.name()));
            // Status codes are standard, but another word for an error may be the one that was meant.
            let may_be_meant =
                |value: &str| OUTCOMES[2].1.iter().any(|error| value.to_lowercase().starts_with(&error[..3]));
            if values.clone().any(may_be_meant) {
                return None;
            }
            if let Some(success) = values.find(|value| successes.contains(&value)) {
                let text = format!(
                    "{} finds nothing now, as before the first error. There are series with {}.",
                    used.text(),
                    condition(&Matcher::equal(matcher.name(), success))
                );
                return Some(Finding::new("noErrors", Verdict::Well, used.part, text));
            }
        }
        None
    }

    async fn newest(&mut self, used: Use<'_>, search: DurationMs) -> Result<Option<Newest>, Obstacle> {
        let matchers = &used.selector.matchers;
        let longer = |by: DurationMs| DurationMs(used.window.0.saturating_add(by.0));
        let times = call("ts_of_last_over_time", range_of(selector(matchers.clone()), longer(search)));
        let found = self.series(&aggregate(AggregateOp::Topk, Some(1.0), times), used.end).await?;
        let Some(sample) = found.samples.first() else { return Ok(None) };
        #[expect(clippy::cast_possible_truncation, reason = "the time of a sample")]
        let at = TimestampMs((sample.value * 1000.0).round() as i64);
        let series = selector([matchers.clone(), equalities(&sample.labels)].concat());
        let mut interval = None;
        for search in &SEARCHES[..2] {
            if interval.is_none() {
                let samples = self.run(&range_of(series.clone(), longer(*search)), at).await?;
                interval = sample_interval(&samples.result.value);
            }
        }
        Ok(Some(Newest { labels: sample.labels.clone(), at, interval }))
    }

    /// Explains a selector that has samples, but too few or none in its window.
    async fn explain_gap(&mut self, used: Use<'_>, newest: Newest) -> Finding {
        let Use { part, window, at, .. } = used;
        let name = used.text();
        let age = used.end - newest.at;
        let is_live = |interval: &DurationMs| age.0 / 2 <= interval.0;
        // A range needs two samples, and scrapes are not exactly on time.
        let needed = |interval: &DurationMs| if used.range.is_some() { interval.0 / 5 * 11 } else { interval.0 };
        if let Some(interval) = newest.interval.filter(|interval| is_live(interval) && window.0 <= needed(interval))
            // Otherwise a staleness marker has ended the series.
            && (used.range.is_some() || age >= window)
        {
            let enough = DurationMs(interval.0.saturating_mul(4));
            let mut corrected = range_of(used.selector.clone(), enough);
            let mut text =
                format!("The samples of {name} are {interval} apart, so a window of {window} holds too few.");
            let mut label = format!("Use [{enough}]");
            if used.range.is_none() {
                corrected = call("last_over_time", corrected);
                text = format!("The samples of {name} are {interval} apart, and a query looks back only {window}.");
                label = format!("Use last_over_time with [{enough}]");
            }
            let fixes = Vec::from_iter(self.replacing(label, part, &corrected, at).await);
            return Finding { fixes, ..Finding::new("tooFewSamples", Verdict::Defect, part, text) };
        }
        if used.range.is_some() && age < window && newest.interval.is_none_or(|interval| is_live(&interval)) {
            let text = format!("{name} has only one sample in the last {window} so far, and two are needed.");
            return Finding::new("tooFewSamples", Verdict::Well, part, text);
        }
        if used.end > self.query.at && self.query.at - newest.at < window {
            let text = format!("{name} is read {} ahead, where it has no samples yet.", used.end - self.query.at);
            return Finding::new("tooFewSamples", Verdict::Defect, part, text);
        }
        let text = format!(
            "{name} has ended. Its newest sample is from {}, {} earlier.{}",
            date::format(newest.at - DurationMs(newest.at.0.rem_euclid(1000))),
            whole_seconds(age),
            self.overdue_site(&newest.labels).unwrap_or_default()
        );
        let mut finding = Finding::new("ended", self.absent(), part, text);
        if used.selector.at.is_none() && self.has_series(part, at - age).await.unwrap_or(false) {
            let time = Some(self.query.at - age);
            finding.fixes.push(QueryFix { text: "Go to that time".to_owned(), expression: None, time });
        }
        // The metric may have been renamed.
        if metric_of(&used.selector.matchers).is_some()
            && !self.has_series(&used.with(used.name_matchers()), at).await.unwrap_or(true)
        {
            let names = self.similar_metrics(used).await;
            finding.fixes.extend(self.using_metrics(used, &names).await);
        }
        finding
    }

    /// A sentence about the site of a series, with a space before it.
    fn overdue_site(&self, series: &Labels) -> Option<String> {
        let tenant = self.inquiry.evaluator.tenant_of(&self.inquiry.tenant, series)?;
        let survey = self.inquiry.evaluator.sites()?.last_survey(tenant);
        let at = survey.at.min(self.query.at);
        let site = survey.sites_of(series).into_iter().find(|site| site.state(at).is_overdue())?;
        Some(format!(" {}", site.describe(at)))
    }

    async fn explain_metric(&mut self, used: Use<'_>) -> Finding {
        let Some(metric) = metric_of(&used.selector.matchers) else {
            let text = format!("No metric matches {} at this time.", text_of(used.name_matchers()));
            return Finding::new("noMetric", self.absent(), used.part, text);
        };
        if let Some(family) = ["_bucket", "_count", "_sum"].iter().find_map(|suffix| metric.strip_suffix(suffix))
            && let Ok(found) = self.series(&used.with(vec![Matcher::equal(METRIC_NAME, family)]), used.at).await
            && found.histogram_count() > 0
        {
            let text = format!("There is no metric {metric}, because {family} is a native histogram.");
            return Finding::new("wrongType", Verdict::Defect, used.part, text);
        }
        let names = self.similar_metrics(used).await;
        let time = if used.end == used.at { "this time".to_owned() } else { date::format(used.end) };
        let text = format!("There is no metric {metric} at {time}.{}", nearest("Nearest names", &names));
        Finding {
            fixes: self.using_metrics(used, &names).await,
            ..Finding::new("noMetric", self.absent(), used.part, text)
        }
    }

    async fn similar_metrics(&mut self, used: Use<'_>) -> Vec<String> {
        let metric = metric_of(&used.selector.matchers).unwrap_or_default();
        let names = self.look_up(used, Some(METRIC_NAME), Vec::new()).await.unwrap_or_default();
        self.similar(metric, names).await
    }

    async fn using_metrics(&mut self, used: Use<'_>, names: &[String]) -> Vec<QueryFix> {
        let mut fixes = Vec::new();
        let Some(index) = used.selector.matchers.iter().position(|m| m.name() == METRIC_NAME) else { return fixes };
        let mut with_results = 0;
        for name in names {
            let corrected = used.changing(index, Some(Matcher::equal(METRIC_NAME, name)));
            let Some(fix) = self.replacing(format!("Use {name}"), used.part, &corrected, used.at).await else {
                continue;
            };
            let Ok(whole) = self.parse(fix.expression.clone().unwrap_or_default()).await else { continue };
            // Of the series of a histogram, only one may suit the function around them.
            let has_results = self.has_series(&whole, self.query.at).await.unwrap_or(false);
            fixes.insert(if has_results { with_results } else { fixes.len() }, fix);
            with_results += usize::from(has_results);
        }
        fixes
    }

    /// Finds the matchers that make a selector empty. The metric has series, or the selector names no metric.
    async fn explain_matchers(&mut self, used: Use<'_>) -> Result<Finding, Obstacle> {
        let matchers = &used.selector.matchers;
        let conditions = Vec::from_iter((0..matchers.len()).filter(|index| matchers[*index].name() != METRIC_NAME));
        for index in &conditions {
            let alone = [used.name_matchers(), vec![matchers[*index].clone()]].concat();
            if is_selective(&alone) && !self.has_series(&used.with(alone), used.at).await? {
                return self.explain_matcher(used, *index).await;
            }
        }
        let text = format!("No series meets all conditions of {} together.", used.text());
        let mut finding = Finding::new("noCombination", self.absent(), used.part, text);
        for index in conditions {
            if finding.fixes.len() < FIXES_MAX {
                finding.fixes.extend(self.leaving_out(used, index).await);
            }
        }
        Ok(finding)
    }

    /// Explains a matcher that no series of the metric satisfies.
    async fn explain_matcher(&mut self, used: Use<'_>, index: usize) -> Result<Finding, Obstacle> {
        let matcher = &used.selector.matchers[index];
        let label = matcher.name();
        let names = used.name_matchers();
        let subject =
            if names.is_empty() { "No series".to_owned() } else { format!("No series of {}", text_of(names.clone())) };
        let values = self.look_up(used, Some(label), names.clone()).await?;
        let (kind, text, candidates): (_, _, Vec<Matcher>) = if values.is_empty() {
            let labels = self.look_up(used, None, names).await.unwrap_or_default();
            let labels = self.similar(label, labels).await;
            let text = format!("{subject} has the label {label}.{}", nearest("Nearest labels", &labels));
            ("noLabel", text, labels.iter().map(|label| matcher.renamed(label)).collect())
        } else {
            let first = Vec::from_iter(values.iter().take(FIXES_MAX).cloned());
            let mut shown = self.similar(matcher.value(), values).await;
            let mut title = "Nearest values";
            // Any other value would change the meaning, as `code="200"` does in a ratio of errors.
            let corrects = !shown.is_empty() && matches!(matcher.op(), MatchOp::Equal | MatchOp::Regex);
            if shown.is_empty() {
                shown = first;
                title = "Some values";
            }
            let quoted = Vec::from_iter(shown.iter().map(|value| promql::quoted(value.as_bytes())));
            let text = format!("{subject} has {} now.{}", condition(matcher), nearest(title, &quoted));
            shown.retain(|_| corrects);
            ("noValue", text, shown.iter().map(|value| Matcher::equal(label, value)).collect())
        };
        let mut finding = Finding::new(kind, self.absent(), used.part, text);
        for candidate in candidates {
            let text = format!("Use {}", condition(&candidate));
            let corrected = used.changing(index, Some(candidate));
            finding.fixes.extend(self.replacing(text, used.part, &corrected, used.at).await);
        }
        finding.fixes.extend(self.leaving_out(used, index).await);
        Ok(finding)
    }

    async fn leaving_out(&mut self, used: Use<'_>, index: usize) -> Option<QueryFix> {
        let corrected = used.changing(index, None);
        if !is_selective(&corrected.selectors()[0].matchers) {
            return None;
        }
        let text = format!("Leave out {}", condition(&used.selector.matchers[index]));
        self.replacing(text, used.part, &corrected, used.at).await
    }

    /// The values of `label`, or else the names of labels. A store may add some from outside the window.
    async fn look_up(
        &mut self,
        used: Use<'_>,
        label: Option<&str>,
        matchers: Vec<Matcher>,
    ) -> Result<Vec<String>, Obstacle> {
        self.count_query()?;
        let query = LabelQuery {
            tenant: self.inquiry.tenant.clone(),
            range: TimeRange::new(used.end - used.window, used.end + DurationMs(1)),
            matcher_sets: if is_selective(&matchers) { vec![matchers] } else { Vec::new() },
            limit: None,
        };
        let store = self.inquiry.evaluator.store();
        let response = match label {
            Some(label) => store.label_values(label, query),
            None => store.label_names(query),
        };
        let response = tokio::time::timeout_at(self.inquiry.deadline, response).await;
        let response = response.map_err(|_| Obstacle("the search timed out".to_owned()))?;
        let response = response.map_err(|error| Obstacle(error.to_string()))?;
        Obstacle::check_missing(&response.missing.to_vec())?;
        Ok(response.values)
    }

    async fn similar(&self, word: &str, names: Vec<String>) -> Vec<String> {
        let word = word.to_owned();
        self.inquiry.compute(move || similar(&word, &names)).await.unwrap_or_default()
    }
}

/// The series of alerts are missing while all is well.
pub(super) fn reads_alerts(selector: &VectorSelector) -> bool {
    matches!(metric_of(&selector.matchers), Some("ALERTS" | "ALERTS_FOR_STATE"))
}

/// Whether the matchers form a valid selector.
fn is_selective(matchers: &[Matcher]) -> bool {
    !matchers.iter().all(|matcher| matcher.matches_labels(&Labels::empty()))
}

fn text_of(matchers: Vec<Matcher>) -> String {
    node(ExprKind::Vector(selector(matchers))).to_string()
}

/// Formats a matcher, such as `job="api"`.
fn condition(matcher: &Matcher) -> String {
    format!("{}{}{}", matcher.name(), matcher.op(), promql::quoted(matcher.value().as_bytes()))
}

fn nearest(title: &str, names: &[String]) -> String {
    if names.is_empty() { String::new() } else { format!(" {title}: {}.", names.join(", ")) }
}

/// The names that a typing error may have meant, the nearest first.
fn similar(word: &str, names: &[String]) -> Vec<String> {
    let lower = word.to_ascii_lowercase();
    let edits_max = (word.len() / 4).clamp(2, 6);
    let distance = |name: &str| {
        // Prometheus 3 stores le="1" as "1.0".
        if word.parse::<f64>().is_ok_and(|number| name.parse() == Ok(number)) {
            return Some((0, 0));
        }
        let name = name.to_ascii_lowercase();
        let length_difference = name.len().abs_diff(lower.len());
        // Half a name is often typed on purpose.
        let is_part = lower.len() > 2 && name.starts_with(&lower) || lower.len() > 4 && name.contains(&lower);
        let edits = match is_part {
            true => length_difference.min(2),
            false if length_difference > edits_max => return None,
            false => strsim::levenshtein(&lower, &name),
        };
        (edits <= edits_max && edits < lower.len()).then_some((edits, length_difference))
    };
    let names = names.iter().take(NAMES_MAX).filter(|name| *name != word && name.len() <= NAME_BYTES_MAX);
    let mut near: Vec<_> = names.filter_map(|name| Some((distance(name)?, name))).collect();
    near.sort_unstable();
    near.into_iter().take(FIXES_MAX).map(|(_, name)| name.clone()).collect()
}
