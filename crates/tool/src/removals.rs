//! `narthex tool removals`: prints the response of `/api/v1/status/removals`.

use model::{TimestampMs, date};
use sample_transfer::{Connection, Response};
use serde::Deserialize;

const RESPONSE_BYTES_MAX: usize = 16 << 20;

#[derive(Debug, thiserror::Error)]
pub enum RemovalsError {
    #[error("{0} announces no removals; it must be one process, a querier or a compactor, as new as this binary")]
    NotServed(String),
    #[error(transparent)]
    Request(#[from] sample_transfer::Error),
    #[error("read the response of the server")]
    Response(#[from] serde_json::Error),
}

#[derive(Deserialize)]
struct Envelope {
    data: List,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct List {
    delay: String,
    announced: Vec<Removal>,
    announced_count: usize,
    removed: Vec<Removal>,
    deletions: Vec<Deletion>,
    deletion_count: usize,
}

#[derive(Deserialize)]
struct Removal {
    block: String,
    tenant: String,
    reason: String,
    setting: String,
    mint: i64,
    maxt: i64,
    at: i64,
}

#[derive(Deserialize)]
struct Deletion {
    tenant: String,
    selector: String,
    blocks: usize,
    state: String,
}

pub fn list(server: &Connection) -> Result<String, RemovalsError> {
    let list = read(server, server.get("/api/v1/status/removals"))?;
    let mut text = format!("Announced, with a delay of {}: {}\n", list.delay, list.announced_count);
    text += &table("EARLIEST", &list.announced);
    text += &rest(list.announced_count, list.announced.len());
    text += &format!("\nRemoved lately: {}\n{}", list.removed.len(), table("REMOVED", &list.removed));
    text += &format!("\nDeletions in force: {}\n", list.deletion_count);
    for Deletion { tenant, selector, blocks, state } in &list.deletions {
        let state = match state.as_str() {
            "hidden" => format!("hidden, and still in {blocks} blocks"),
            "recent" => "in no block, but ingesters may still have recent samples".to_owned(),
            other => other.to_owned(),
        };
        text += &format!("{tenant} {}: {state}\n", selector.replace(char::is_control, " "));
    }
    Ok(text + &rest(list.deletion_count, list.deletions.len()))
}

pub fn end_wait(server: &Connection) -> Result<String, RemovalsError> {
    let list = read(server, server.post_json("/api/v1/admin/removals/now", &serde_json::Value::Null))?;
    let count = list.announced_count;
    Ok(format!("The wait of {count} removals ends. Those that are due happen in the compactor's next round.\n"))
}

fn read(server: &Connection, response: Result<Response<'_>, sample_transfer::Error>) -> Result<List, RemovalsError> {
    match response {
        Err(sample_transfer::Error::Rejected { status: 404, .. }) => Err(RemovalsError::NotServed(server.name())),
        response => Ok(serde_json::from_slice::<Envelope>(&response?.read(RESPONSE_BYTES_MAX)?)?.data),
    }
}

fn table(time_head: &str, removals: &[Removal]) -> String {
    if removals.is_empty() {
        return String::new();
    }
    let mut rows = vec![[time_head, "BLOCK", "TENANT", "FROM", "TO", "WHAT", "BY"].map(str::to_owned)];
    for Removal { block, tenant, reason, setting, mint, maxt, at } in removals {
        let [at, from, to] = [at, mint, maxt].map(|ms| date::format_seconds(TimestampMs(*ms)));
        let what = if reason == "series" { "series" } else { "block" };
        rows.push([&at, block, tenant, &from, &to, what, setting].map(str::to_owned));
    }
    model::text::Columns::NARROW.table(&rows)
}

fn rest(count: usize, listed: usize) -> String {
    if count > listed { format!("and {} more\n", count - listed) } else { String::new() }
}
