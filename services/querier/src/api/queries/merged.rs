//! Merges the lists of several queriers.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::{LISTED_MAX, RUNNING_MAX};

#[derive(Default)]
pub(super) struct MergedLists {
    running: Vec<Value>,
    /// By query and tenant.
    totals: BTreeMap<[String; 2], Value>,
}

impl MergedLists {
    pub(super) fn add(&mut self, node: &str, json: &[u8]) -> serde_json::Result<()> {
        let mut lists: BTreeMap<String, Vec<Map<String, Value>>> = serde_json::from_slice(json)?;
        let with_node = |mut row: Map<String, Value>| {
            row.insert("node".to_owned(), node.into());
            Value::Object(row)
        };
        let mut take = |name: &str| lists.remove(name).unwrap_or_default().into_iter().map(with_node);
        self.running.extend(take("running"));
        keep_largest(&mut self.running, "seconds", RUNNING_MAX);
        // A query may be in both rankings.
        let ranked = take("slowest").chain(take("frequent"));
        let ranked =
            BTreeMap::from_iter(ranked.map(|row| (["query", "tenant"].map(|name| row[name].to_string()), row)));
        for (key, mut row) in ranked {
            if let Some(mut other) = self.totals.remove(&key) {
                if number(&other, "maxSeconds") > number(&row, "maxSeconds") {
                    std::mem::swap(&mut row, &mut other);
                }
                row["count"] = json!((number(&row, "count") + number(&other, "count")) as u64);
                row["totalSeconds"] = json!(number(&row, "totalSeconds") + number(&other, "totalSeconds"));
            }
            self.totals.insert(key, row);
        }
        Ok(())
    }

    pub(super) fn into_json(self) -> Value {
        let [slowest, frequent] = ["maxSeconds", "count"].map(|member| {
            let mut rows = Vec::from_iter(self.totals.values().cloned());
            keep_largest(&mut rows, member, LISTED_MAX);
            rows
        });
        json!({ "running": self.running, "slowest": slowest, "frequent": frequent })
    }
}

fn keep_largest(rows: &mut Vec<Value>, member: &str, count: usize) {
    rows.sort_by(|a, b| number(b, member).total_cmp(&number(a, member)));
    rows.truncate(count);
}

fn number(row: &Value, member: &str) -> f64 {
    row[member].as_f64().unwrap_or(0.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn totals_are_added_for_each_tenant_and_name_the_slowest_node() {
        let mut lists = MergedLists::default();
        for (node, tenant, seconds) in [("n1", "a", 3), ("n2", "a", 1), ("n3", "b", 4)] {
            let row = json!({"query": "q", "tenant": tenant, "count": 2, "maxSeconds": seconds, "totalSeconds": 5});
            lists.add(node, json!({"slowest": [row], "frequent": [row]}).to_string().as_bytes()).unwrap();
        }
        assert!(lists.add("n4", br#"{"running": [1]}"#).is_err());
        let merged = lists.into_json();
        let expected =
            json!({"query": "q", "tenant": "a", "count": 4, "maxSeconds": 3, "totalSeconds": 10.0, "node": "n1"});
        assert_eq!([&merged["frequent"][0], &merged["slowest"][1]], [&expected; 2]);
    }
}
