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
}

impl Observer {
    pub(crate) fn new(client: Client) -> Observer {
        Observer { client, statements: BTreeMap::new(), status: Value::Null, is_repaired: false }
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
                alerts = self.get_api(node, "query?query=ALERTS&partial_response=false").await;
            }
        }

        let mut statements = Vec::new();
        for node in items(&self.status["nodes"]) {
            let name = text(&node["name"]);
            statements.push((name.to_owned(), format!("{name} is {}", text(&node["state"]))));
        }
        let groups = items(&self.status["groups"]);
        for group in groups {
            let members = Vec::from_iter(items(&group["members"]).iter().map(|member| text(&member["node"])));
            let name = format!("group {}", group["group"]);
            statements.push((name.clone(), format!("{name} has {}", members.join(", "))));
        }
        if let Some(alerts) = &alerts {
            let labels = items(&alerts["result"]).iter().map(|alert| &alert["metric"]);
            let firing = Vec::from_iter(
                labels.filter(|labels| labels["alertstate"] == "firing").map(|labels| text(&labels["instance"])),
            );
            let state =
                if firing.is_empty() { "is resolved".to_owned() } else { format!("fires for {}", firing.join(", ")) };
            statements.push(("alert".to_owned(), format!("alert TargetDown {state}")));
        }
        statements
            .retain(|(subject, line)| self.statements.insert(subject.clone(), line.clone()).as_ref() != Some(line));
        let mut changes = Vec::from_iter(statements.into_iter().map(|(_, line)| line));

        let was_repaired = self.is_repaired;
        self.is_repaired = groups.len() >= 2 && repaired >= groups.len() * GROUP_SIZE;
        if self.is_repaired && !was_repaired {
            changes.push("repaired".to_owned());
        }
        changes
    }

    /// Whether the node is up and in no group.
    pub(crate) fn is_spare(&self, name: &str) -> bool {
        let mut members = items(&self.status["groups"]).iter().flat_map(|group| items(&group["members"]));
        items(&self.status["nodes"]).iter().any(|node| node["name"] == name && node["state"] == "up")
            && !members.any(|member| member["node"] == name)
    }

    async fn get_api(&self, node: &Node, path: &str) -> Option<Value> {
        let answer: Value = serde_json::from_str(&self.get(node, &format!("/api/v1/{path}")).await?).ok()?;
        answer.get("data").cloned()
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
