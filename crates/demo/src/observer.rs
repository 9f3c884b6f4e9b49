//! Polls the nodes for the state of the cluster, and reports the changes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use httpclient::{Client, HeaderMap};
use serde_json::Value;

use crate::nodes::{DemoNode, GROUP_SIZE, SCRAPE_INTERVAL};

const TIMEOUT: Duration = Duration::from_secs(2);
const PAGE_BYTES_MAX: usize = 1 << 20;
/// Longest time range in which scrapes are counted, so that its samples fit into a response.
const COUNTED_TIME_MAX: Duration = Duration::from_secs(3 * 3600);

pub(crate) struct Observer {
    client: Client,
    /// The last statement about each subject.
    statements: BTreeMap<String, String>,
    /// The newest cluster status. A node that returns has an old one at first.
    status: Value,
    /// Whether all members of all groups report that the cluster would survive the next loss.
    pub(crate) is_repaired: bool,
    /// A member also lacks `repaired` for a moment while it lags behind a write, which is not worth a line.
    was_disturbed: bool,
    /// The nodes whose alert has fired, including drained ones.
    alerted: BTreeSet<String>,
    pub(crate) has_firing_alerts: bool,
    do_writes_fail: bool,
}

impl Observer {
    pub(crate) fn new(client: Client) -> Observer {
        Observer {
            client,
            statements: BTreeMap::new(),
            status: Value::Null,
            is_repaired: false,
            was_disturbed: false,
            alerted: BTreeSet::new(),
            has_firing_alerts: false,
            do_writes_fail: false,
        }
    }

    /// Returns a line for each change since the last call.
    pub(crate) async fn observe(&mut self, nodes: &[DemoNode]) -> Vec<String> {
        let mut repaired = 0;
        let mut rules = None;
        let mut statuses = Vec::new();
        for node in nodes.iter().filter(|node| node.is_running()) {
            let page = self.get(node, "/-/ready").await.unwrap_or_default();
            repaired += usize::from(page.lines().any(|line| line == "repaired"));
            statuses.extend(self.get_api(node, "status/cluster").await);
            if rules.is_none() {
                rules = self.get_api(node, "rules").await;
            }
        }

        self.adopt(statuses);
        let mut statements = self.node_statements();
        let groups = items(&self.status["groups"]);
        for group in groups {
            let members = Vec::from_iter(items(&group["members"]).iter().map(|member| text(&member["node"])));
            let name = format!("group {}", group["group"]);
            statements.push((name.clone(), format!("{name} has {}", members.join(", "))));
        }
        let group_count = groups.len();
        let mut changes = self.keep_changed(statements);

        let has_broken_link = nodes.iter().any(|node| node.firewall.is_closed());
        self.is_repaired = group_count >= 2 && repaired >= group_count * GROUP_SIZE && !has_broken_link;
        self.was_disturbed |=
            !changes.is_empty() || has_broken_link || !self.is_repaired && !nodes.iter().all(DemoNode::is_running);
        if self.is_repaired && std::mem::take(&mut self.was_disturbed) {
            changes.push("repaired".to_owned());
        }
        changes.extend(self.keep_changed(vec![("summary".to_owned(), self.summary())]));
        changes.extend(self.observe_alerts(&rules.unwrap_or_default()));
        changes
    }

    /// Whether writes, queries and alerting work, as on the Cluster page.
    pub(crate) fn summary(&self) -> String {
        let state = |name: &str| match &self.status["overview"][name] {
            service if service["configured"] == false => "not configured",
            service => service["state"].as_str().unwrap_or("unknown"),
        };
        ["writes", "queries", "alerting"].map(|name| format!("{name}: {}", state(name))).join(", ")
    }

    /// Counts the stored and the lost scrapes of the last `duration`.
    pub(crate) async fn scrapes(&self, nodes: &[DemoNode], duration: Duration) -> String {
        let path = format!("query?query=up%5B{}s%5D", duration.min(COUNTED_TIME_MAX).as_secs().max(1));
        for node in nodes.iter().filter(|node| node.is_running()) {
            if let Some(data) = self.get_api(node, &path).await {
                return count_scrapes(items(&data["result"]));
            }
        }
        "scrapes: unknown, because no node returns a complete result".to_owned()
    }

    /// Keeps the status with the newest map, if possible a confirmed one. Without any, the last overview is outdated.
    fn adopt(&mut self, statuses: Vec<Value>) {
        let rank = |status: &Value| (status["version"].as_u64(), status["overview"]["confirmed"] == true);
        match statuses.into_iter().max_by_key(rank) {
            Some(status) if rank(&status).0 >= rank(&self.status).0 => self.status = status,
            _ => self.status["overview"] = Value::Null,
        }
    }

    fn node_statements(&self) -> Vec<(String, String)> {
        let overview = &self.status["overview"];
        let statement = |node: &Value| {
            let name = text(&node["name"]);
            let line = match text(&node["state"]) {
                "left" => format!("{name} has left"),
                state if overview["confirmed"] == true => format!("{name} is {state}"),
                _ if overview["nodes"][name] == "up" => format!("{name} is up"),
                _ => format!("{name} is unknown: no Raft leader confirms its state"),
            };
            (name.to_owned(), line)
        };
        items(&self.status["nodes"]).iter().map(statement).collect()
    }

    /// Returns a line when the canary's writes begin or cease to fail.
    pub(crate) fn observe_writes(&mut self, writes: &canary::DowntimeTracker) -> Option<String> {
        let have_failed = std::mem::replace(&mut self.do_writes_fail, writes.error.is_some());
        match &writes.error {
            Some(error) => (!have_failed).then(|| format!("writes fail: {error}")),
            None => have_failed.then(|| "writes succeed again".to_owned()),
        }
    }

    /// Whether the node is up and in no group.
    pub(crate) fn is_spare(&self, name: &str) -> bool {
        let mut members = items(&self.status["groups"]).iter().flat_map(|group| items(&group["members"]));
        items(&self.status["nodes"]).iter().any(|node| node["name"] == name && node["state"] == "up")
            && !members.any(|member| member["node"] == name)
    }

    fn observe_alerts(&mut self, rules: &Value) -> Vec<String> {
        let rule = &rules["groups"][0]["rules"][0];
        // A group that moves to another ruler is missing for a moment, and then not evaluated yet.
        if rule["health"] != "ok" {
            return Vec::new();
        }
        let firing = items(&rule["alerts"]).iter().filter(|alert| alert["state"] == "firing");
        let firing = BTreeMap::from_iter(firing.map(|alert| (text(&alert["labels"]["instance"]).to_owned(), alert)));
        self.has_firing_alerts = !firing.is_empty();
        self.alerted.extend(firing.keys().cloned());
        let mut statements = Vec::new();
        for node in &self.alerted {
            let state = match firing.get(node) {
                Some(alert) if alert["heldBecause"].is_string() => "is held while data may be missing",
                Some(_) => "fires",
                None => "is resolved",
            };
            let subject = format!("alert TargetDown for {node}");
            statements.push((subject.clone(), format!("{subject} {state}")));
        }
        self.keep_changed(statements)
    }

    /// Takes subjects with their statements, and returns the statements that are new.
    fn keep_changed(&mut self, mut statements: Vec<(String, String)>) -> Vec<String> {
        statements
            .retain(|(subject, line)| self.statements.insert(subject.clone(), line.clone()).as_ref() != Some(line));
        statements.into_iter().map(|(_, line)| line).collect()
    }

    async fn get_api(&self, node: &DemoNode, path: &str) -> Option<Value> {
        let response: Value = serde_json::from_str(&self.get(node, &format!("/api/v1/{path}")).await?).ok()?;
        response.get("data").filter(|_| response["warnings"].is_null()).cloned()
    }

    async fn get(&self, node: &DemoNode, path: &str) -> Option<String> {
        let exchange = async {
            let response = self.client.get(&format!("http://{}{path}", node.http), &HeaderMap::new()).await.ok()?;
            String::from_utf8(response.read(PAGE_BYTES_MAX, 0).await.ok()?).ok()
        };
        tokio::time::timeout(TIMEOUT, exchange).await.ok()?
    }
}

/// A scrape is lost if it is missing between two samples of `up`.
fn count_scrapes(series: &[Value]) -> String {
    let mut stored = 0;
    let mut lost = 0.0;
    for one in series {
        let seconds = Vec::from_iter(items(&one["values"]).iter().filter_map(|sample| sample[0].as_f64()));
        stored += seconds.len();
        for pair in seconds.windows(2) {
            lost += ((pair[1] - pair[0]) / SCRAPE_INTERVAL.as_secs_f64()).round().max(1.0) - 1.0;
        }
    }
    format!("scrapes: {stored} stored, {lost} lost")
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn observer() -> Observer {
        let config = config::HttpClientConfig::parse("follow_redirects: false", "").unwrap();
        Observer::new(Client::new(&config, &httpclient::EnvironmentProxy::default(), "test").unwrap())
    }

    #[test]
    fn a_missing_tick_is_a_lost_scrape() {
        let series = |seconds: &[f64]| json!({"values": Value::from_iter(seconds.iter().map(|at| json!([at, "1"])))});
        let all = [series(&[0.5, 8.5, 32.5]), series(&[16.0, 24.0, 25.0])];
        assert_eq!(count_scrapes(&all), "scrapes: 6 stored, 2 lost");
    }

    #[tokio::test]
    async fn only_an_evaluated_rule_resolves_an_alert() {
        let mut observer = observer();
        let rules = |health, alerts: Value| json!({"groups": [{"rules": [{"health": health, "alerts": alerts}]}]});
        let firing = json!([{"state": "firing", "labels": {"instance": "a"}}]);
        for (response, expected) in [
            (rules("ok", firing), "alert TargetDown for a fires"),
            (json!({"groups": []}), ""),
            (rules("unknown", json!([])), ""),
            (rules("ok", json!([])), "alert TargetDown for a is resolved"),
        ] {
            assert_eq!(observer.observe_alerts(&response).concat(), expected);
        }
    }

    #[tokio::test]
    async fn an_outage_of_writes_is_reported_once() {
        let mut observer = observer();
        let mut writes = canary::DowntimeTracker::default();
        let lines = [None, Some("a"), Some("b"), None].map(|error| {
            writes.error = error.map(str::to_owned);
            observer.observe_writes(&writes).unwrap_or_default()
        });
        assert_eq!(lines, ["", "writes fail: a", "", "writes succeed again"]);
    }

    #[tokio::test]
    async fn a_node_is_unknown_unless_its_state_is_confirmed() {
        let mut observer = observer();
        let status = |confirmed| json!({"version": 7, "nodes": [{"name": "a", "state": "up"}], "overview": {"confirmed": confirmed}});
        for (confirmed, expected) in [
            (vec![true, false], "a is up"),
            (vec![false], "a is unknown"),
            (vec![true], "a is up"),
            (vec![], "a is unknown"),
        ] {
            observer.adopt(confirmed.into_iter().map(status).collect());
            assert!(observer.node_statements()[0].1.starts_with(expected));
        }
    }
}
