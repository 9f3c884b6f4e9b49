//! Finds the rules that a covered failure concerns: no other node reaches the `localhost` targets of the failed host.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use cluster::split_port;
use model::Matcher;
use promql::{ParseOptions, parse_expr, quoted};
use promql_engine::Value;
use rules::{Outage, RuleKey, TimeNs};
use tokio::time::timeout;

use super::GroupLoop;

/// Timeout of the query. The rest of the group waits for it.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether a rule read series of a host when its outage began. Has only the outages that the process remembers.
pub(super) type HostReads = HashMap<(RuleKey, String, TimeNs), bool>;

impl GroupLoop {
    /// The outages of the hosts on which an active alert of the rule may depend. An alert with an `instance` depends on
    /// that host. An alert without one depends on each host whose series the rule reads.
    pub(super) async fn host_outages(&mut self, rule: usize, at: TimeNs) -> Vec<Outage> {
        let mut found = Vec::new();
        let outages = self.shared.outages.host_outages();
        self.host_reads.retain(|(_, _, since), _| outages.iter().any(|(_, outage)| outage.since == *since));
        if outages.is_empty() {
            return found;
        }
        let definition = self.group.definition();
        let offsets =
            self.shared.outages.query_offsets(definition, &definition.rules[rule], self.shared.query_offset());
        for (host, outage) in outages {
            let in_query_time = offsets.shift(outage);
            if in_query_time.is_settled(at) {
                continue;
            }
            let alerts = self.group.rule_status(rule).alerting.map(|alerting| alerting.alerts).unwrap_or_default();
            let earlier =
                alerts.iter().filter(|alert| alert.is_active() && Some(alert.active_at) <= in_query_time.until);
            let hosts = Vec::from_iter(earlier.map(|alert| Some(split_port(alert.labels.get("instance")?).0)));
            if hosts.contains(&Some(&host)) || hosts.contains(&None) && self.reads_host(rule, &host, outage.since).await
            {
                found.push(in_query_time);
            }
        }
        found
    }

    /// Whether the rule, or a recording rule that it reads, selected a series of `host` at this time. True if that is
    /// unknown.
    async fn reads_host(&mut self, rule: usize, host: &str, at: TimeNs) -> bool {
        let definition = self.group.definition();
        let key = (definition.rule_key(rule), host.to_owned(), at);
        if let Some(reads) = self.host_reads.get(&key) {
            return *reads;
        }
        let Some(selectors) = self.shared.outages.selectors_of_input(definition, &definition.rules[rule]) else {
            return true;
        };
        if selectors.is_empty() {
            return false;
        }
        let counts = BTreeSet::from_iter(selectors.iter().map(|matchers| count_on_host(matchers, host)));
        let text = Vec::from_iter(counts).join(" or ");
        let Ok(expr) = parse_expr(&text, &ParseOptions::STABLE) else { return true };
        let result = timeout(QUERY_TIMEOUT, self.input.query(&expr, &text.into(), at.to_ms(), None)).await;
        let reads = !matches!(result, Ok(Ok(Value::Vector { samples, .. })) if samples.is_empty());
        self.host_reads.insert(key, reads);
        reads
    }
}

fn count_on_host(matchers: &[Matcher], host: &str) -> String {
    let print =
        |one: &Matcher| format!("{}{}{}, ", quoted(one.name().as_bytes()), one.op(), quoted(one.value().as_bytes()));
    let instances = quoted(format!(r"\Q{host}\E(:\d+)?").as_bytes());
    format!("count({{{}instance=~{instances}}})", String::from_iter(matchers.iter().map(print)))
}
