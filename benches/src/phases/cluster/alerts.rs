//! Rules that start a new alert at each evaluation, and a fake Alertmanager that records when those arrive.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result};
use rig::fake_server::{self, Page};
use serde_json::{Value, json};

pub(super) const INTERVAL: Duration = Duration::from_secs(5);

/// The first arrival of a group's alerts by evaluation time, both in milliseconds.
type Arrivals = BTreeMap<i64, i64>;

pub(super) struct Alerts {
    /// The configuration file with the rules and the Alertmanager.
    pub(super) config: String,
    groups: usize,
    by_group: Arc<Mutex<BTreeMap<String, Arrivals>>>,
}

impl Alerts {
    /// Writes the rule file to `folder`. Each rule group evaluates the query `input`, and alerts only if it has a result.
    pub(super) fn start(folder: &Path, groups: usize, input: &str) -> Result<Alerts> {
        let by_group = Arc::<Mutex<BTreeMap<String, Arrivals>>>::default();
        let recorded = Arc::clone(&by_group);
        let address = fake_server::listen(move |_, body| {
            let mut recorded = recorded.lock().expect("no holder panics");
            for alert in serde_json::from_slice::<Vec<Value>>(body).unwrap_or_default() {
                let labels = &alert["labels"];
                if let Some(Ok(seconds)) = labels["at"].as_str().map(str::parse::<f64>) {
                    let arrivals = recorded.entry(labels["alertname"].to_string()).or_default();
                    arrivals.entry((seconds * 1e3) as i64).or_insert_with(harness::now_ms);
                }
            }
            Page { status: "200 OK", content_type: "text/plain", body: Vec::new() }
        })?;
        let expr = format!("count_values('at', vector(time())) and on () {input}");
        let group = |n| json!({"name": format!("g{n}"), "rules": [{"alert": format!("Tick{n}"), "expr": expr}]});
        let rules = folder.join("rules.yml");
        let content = json!({"groups": Vec::from_iter((0..groups).map(group))});
        std::fs::write(&rules, content.to_string()).context("write the rules")?;
        let config = json!({
            "global": {"evaluation_interval": format!("{}s", INTERVAL.as_secs())},
            "rule_files": [rules],
            "alerting": {"alertmanagers": [{"static_configs": [{"targets": [address]}]}]},
        });
        Ok(Alerts { config: config.to_string(), groups, by_group })
    }

    /// Whether each rule group has sent the alert of an evaluation at or after `since_ms`.
    pub(super) fn have_arrived_since(&self, since_ms: i64) -> bool {
        let by_group = self.by_group.lock().expect("no holder panics");
        by_group.values().filter(|arrivals| arrivals.range(since_ms..).next().is_some()).count() == self.groups
    }

    pub(super) fn longest_delay(&self, since_ms: i64) -> Duration {
        let by_group = self.by_group.lock().expect("no holder panics");
        let delays = by_group.values().map(|arrivals| longest_delay_ms(arrivals, since_ms, harness::now_ms()));
        Duration::from_millis(delays.fold(0, i64::max).unsigned_abs())
    }
}

/// The longest time from a due evaluation to the next alert. Skipped evaluations and outstanding alerts count too.
fn longest_delay_ms(arrivals: &Arrivals, since_ms: i64, now_ms: i64) -> i64 {
    let due = arrivals.keys().map(|at_ms| at_ms + INTERVAL.as_millis() as i64);
    let arrived = arrivals.values().copied().skip(1).chain([now_ms]);
    due.zip(arrived).filter(|(_, arrived)| *arrived >= since_ms).map(|(due, arrived)| arrived - due).fold(0, i64::max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_skipped_and_outstanding_alerts_are_delays() {
        let delay =
            |second: (i64, i64), since_ms, now_ms| longest_delay_ms(&[(0, 10), second].into(), since_ms, now_ms);
        assert_eq!(delay((5_000, 5_300), 0, 6_000), 300);
        assert_eq!(delay((15_000, 15_010), 0, 16_000), 10_010);
        assert_eq!(delay((15_000, 15_010), 15_500, 16_000), 0);
        assert_eq!(delay((5_000, 5_010), 0, 40_000), 30_000);
    }
}
