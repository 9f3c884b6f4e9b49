//! Merges the tables of two nodes. Each sends the entries that have changed since their last exchange, as JSON.

use model::TenantId;
use serde::{Deserialize, Serialize};

use crate::selector::{KEY_BYTES_MAX, SelectorUse};
use crate::table::{self, RecordingTimes, UsageEntries, UsageEntry, UsageTable};

/// The entries of a message take about this much memory. As JSON they take at most six times as much.
const PAGE_BYTES: usize = 512 << 10;

#[derive(Debug, thiserror::Error)]
#[error("read a table of usage")]
pub struct UnreadableExchange(#[from] serde_json::Error);

/// Entries of a table, in the order of their changes.
#[derive(Serialize, Deserialize)]
pub(crate) struct ExchangePage {
    pub(crate) times: RecordingTimes,
    /// For each tenant with dropped entries, the latest use among those entries.
    dropped: Vec<(String, i64)>,
    entries: Vec<(String, SelectorUse, UsageEntry)>,
    /// The next page begins after this.
    end: Cursor,
    is_last: bool,
}

/// A version of a table. The default is that of no table.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Cursor {
    table: u64,
    version: u64,
}

#[derive(Serialize, Deserialize)]
struct Request {
    page: ExchangePage,
    /// The version up to which the sender has merged the receiver's table.
    received: Cursor,
}

/// How far a table is merged with that of another node.
#[derive(Clone, Copy, Debug, Default)]
pub struct PeerCursor {
    received: Cursor,
    sent: u64,
    /// The end of the page in the last request, and whether it was the last.
    sending: (u64, bool),
}

impl PeerCursor {
    /// The next request, for [`UsageTable::respond`] of the other node.
    pub fn request(&mut self, table: &UsageTable) -> Vec<u8> {
        let page = table.0.lock().page(self.sent, PAGE_BYTES);
        self.sending = (page.end.version, page.is_last);
        encode(&Request { page, received: self.received })
    }

    /// Merges the response to the last request. Returns whether both nodes have all that the other had.
    pub fn on_response(&mut self, table: &UsageTable, response: &[u8]) -> Result<bool, UnreadableExchange> {
        let page: ExchangePage = serde_json::from_slice(response)?;
        let (sent, is_sent) = self.sending;
        let is_known = page.end.table == self.received.table;
        let is_received = page.is_last;
        // A node that has restarted may have lost what it got.
        self.sent = if is_known { sent } else { 0 };
        self.received = page.end;
        table.0.lock().merge_page(page);
        Ok(is_known && is_sent && is_received)
    }
}

impl UsageTable {
    /// Merges a request of [`PeerCursor::request`], and returns the response.
    pub fn respond(&self, request: &[u8]) -> Result<Vec<u8>, UnreadableExchange> {
        let Request { mut page, received } = serde_json::from_slice(request)?;
        let mut entries = self.0.lock();
        let is_known = received.table == entries.id;
        // The earlier pages went to another table.
        page.is_last &= is_known;
        entries.merge_page(page);
        let response = entries.page(if is_known { received.version } else { 0 }, PAGE_BYTES);
        drop(entries);
        Ok(encode(&response))
    }
}

impl UsageEntries {
    /// The entries that have changed after a version.
    pub(crate) fn page(&self, after: u64, bytes_max: usize) -> ExchangePage {
        let mut changed = Vec::new();
        let mut dropped = Vec::new();
        for (tenant, of_tenant) in &self.tenants {
            let entries = of_tenant.entries.iter().filter(|(_, entry)| entry.version > after);
            changed.extend(entries.map(|(key, entry)| (tenant, key, entry)));
            if of_tenant.dropped_until > 0 {
                dropped.push((tenant.to_string(), of_tenant.dropped_until));
            }
        }
        changed.sort_unstable_by_key(|(_, _, entry)| entry.version);
        let end = Cursor { table: self.id, version: after };
        let mut page = ExchangePage { times: self.times, dropped, entries: Vec::new(), end, is_last: true };
        let mut bytes = 0;
        for (tenant, key, entry) in changed {
            if bytes >= bytes_max {
                page.is_last = false;
                break;
            }
            bytes += table::bytes(key, entry);
            page.end.version = entry.version;
            page.entries.push((tenant.to_string(), key.clone(), entry.clone()));
        }
        page
    }

    pub(crate) fn merge_page(&mut self, page: ExchangePage) {
        for (tenant, key, entry) in page.entries {
            if let Some(tenant) = TenantId::new(&tenant).filter(|_| key.bytes() <= KEY_BYTES_MAX) {
                self.merge(&tenant, key, entry);
            }
        }
        for (tenant, until) in page.dropped {
            if let Some(tenant) = TenantId::new(&tenant) {
                self.merge_dropped(&tenant, until);
            }
        }
        let own = &mut self.times;
        own.earlier_version_until = own.earlier_version_until.max(page.times.earlier_version_until);
        own.dropped_until = own.dropped_until.max(page.times.dropped_until);
        // The earlier date holds only with all entries since then, and only if no time lies between the two records.
        if page.is_last && own.began.saturating_sub(page.times.recorded_until) <= table::GAP_MAX.0 {
            own.began = own.began.min(page.times.began);
        }
    }
}

pub(crate) fn encode(message: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(message).expect("it is plain data")
}
