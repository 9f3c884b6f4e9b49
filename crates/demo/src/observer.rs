//! Asks the nodes what the cluster does, and reports the changes.

use std::collections::BTreeMap;
use std::time::Duration;

use httpclient::{Client, HeaderMap};
use serde_json::Value;

use crate::nodes::{GROUP_SIZE, Node};

const TIMEOUT: Duration = Duration::from_secs(2);
const PAGE_BYTES_MAX: usize = 1 << 20;

pub(crate) struct Observer {
    client: Client,
    /// The last statement about each subject.
    statements: BTreeMap<String, String>,
    /// The newest cluster status. A node that returns has an old one at first.
    status: Value,
    /// Whether all members of all groups say that the next loss is survived.
    pub(crate) is_repaired: bool,
    /// A member also lacks `repaired` for a moment while it lags behind a write, which is not worth a line.
    was_disturbed: bool,
}

impl Observer {
    pub(crate) fn new(client: Client) -> Observer {
        Observer { client, statements: BTreeMap::new(), status: Value::Null, is_repaired: false, was_disturbed: false }
    }

    /// Returns a line for each change since the last call.
    pub(crate) async fn observe(&mut self, nodes: &[Node]) -> Vec<String> {
        let mut repaired = 0;
        let mut alerts = None;
        for node in nodes.iter().filter(|node| node.is_running()) {
            let page = self.get(node, "/-/ready").await.unwrap_or_default();
            repaired += usize::from(page.lines().any(|line| line == "repaired"));
            let status = self.get_api(node, "status/cluster").await.unwrap_or_default();
            if status["version"].as_u64() > self.status["version"].as_u64() {
                self.status = status;
            }
            if alerts.is_none() {
                alerts = self.get_api(node, "alerts").await;
            }
        }

        let mut statements = Vec::new();
        for node in items(&self.status["nodes"]) {
            let name = text(&node["name"]);
            statements
                .push((name.to_owned(), format!("{name} is {}", text(&node["state"])).replace("is left", "has left")));
        }
        let groups = items(&self.status["groups"]);
        for group in groups {
            let members = Vec::from_iter(items(&group["members"]).iter().map(|member| text(&member["node"])));
            let name = format!("group {}", group["group"]);
            statements.push((name.clone(), format!("{name} has {}", members.join(", "))));
        }
        let group_count = groups.len();
        let mut changes = self.keep_changed(statements);

        self.is_repaired = group_count >= 2 && repaired >= group_count * GROUP_SIZE;
        self.was_disturbed |= !changes.is_empty() || !self.is_repaired && !nodes.iter().all(Node::is_running);
        if self.is_repaired && std::mem::take(&mut self.was_disturbed) {
            changes.push("repaired".to_owned());
        }
        if let Some(alerts) = alerts {
            let statements = nodes.iter().filter_map(|node| self.describe_alert(&node.name, &alerts)).collect();
            changes.extend(self.keep_changed(statements));
        }
        changes
    }

    /// Whether the node is up and in no group.
    pub(crate) fn is_spare(&self, name: &str) -> bool {
        let mut members = items(&self.status["groups"]).iter().flat_map(|group| items(&group["members"]));
        items(&self.status["nodes"]).iter().any(|node| node["name"] == name && node["state"] == "up")
            && !members.any(|member| member["node"] == name)
    }

    fn describe_alert(&self, node: &str, alerts: &Value) -> Option<(String, String)> {
        let subject = format!("alert TargetDown for {node}");
        let is_firing = |alert: &&Value| alert["labels"]["instance"] == node && alert["state"] == "firing";
        let state = match items(&alerts["alerts"]).iter().find(is_firing) {
            Some(alert) if alert["heldBecause"].is_string() => "is held while data may be missing",
            Some(_) => "fires",
            None if self.statements.contains_key(&subject) => "is resolved",
            None => return None,
        };
        Some((subject.clone(), format!("{subject} {state}")))
    }

    /// Takes subjects with their statements, and returns the statements that are new.
    fn keep_changed(&mut self, mut statements: Vec<(String, String)>) -> Vec<String> {
        statements
            .retain(|(subject, line)| self.statements.insert(subject.clone(), line.clone()).as_ref() != Some(line));
        statements.into_iter().map(|(_, line)| line).collect()
    }

    async fn get_api(&self, node: &Node, path: &str) -> Option<Value> {
        let answer: Value = serde_json::from_str(&self.get(node, &format!("/api/v1/{path}")).await?).ok()?;
        answer.get("data").filter(|_| answer["warnings"].is_null()).cloned()
    }

    async fn get(&self, node: &Node, path: &str) -> Option<String> {
        let exchange = async {
            let response = self.client.get(&format!("http://{}{path}", node.http), &HeaderMap::new()).await.ok()?;
            String::from_utf8(response.read(PAGE_BYTES_MAX, 0).await.ok()?).ok()
        };
        tokio::time::timeout(TIMEOUT, exchange).await.ok()?
    }
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
