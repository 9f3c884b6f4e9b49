//! Queries a server for what the retentions of a tenants file would remove.

use std::collections::BTreeMap;
use std::io;

use config::tenants::{SeriesRetention, TenantsFile};
use model::TenantId;
use sample_transfer::Connection;
use serde::Deserialize;
use serde_json::json;

use crate::console::{CommandOutcome, Console};

const RESPONSE_BYTES_MAX: usize = 1 << 20;

#[derive(Deserialize)]
struct PreviewResponse {
    data: Preview,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Preview {
    blocks: usize,
    uncounted_blocks: usize,
    stored_blocks: usize,
    text: String,
    /// Indexes in the tenant's list; `None` if they are not known.
    unused_entries: Option<Vec<usize>>,
}

#[derive(Debug, thiserror::Error)]
enum PreviewError {
    #[error(transparent)]
    Request(#[from] sample_transfer::Error),
    #[error("the response is no preview: check the URL")]
    Response(#[from] serde_json::Error),
}

pub(super) fn run(file: &TenantsFile, server: &Connection, console: &mut Console<'_>) -> io::Result<CommandOutcome> {
    // Keyed by line and selector. An entry of `defaults` is in use if any tenant uses it.
    let mut is_unused = BTreeMap::new();
    let mut removes = false;
    let mut stored_blocks = 0;
    for tenant in file.tenants.keys() {
        let Some(entries) = file.retention_by_series(tenant) else { continue };
        let name = file.name(tenant);
        let preview = match request_preview(server, file, tenant, entries) {
            Ok(preview) => preview,
            Err(e) => return console.fail(format!("  FAILED: preview for tenant {name}: {}", storage::chain(&e))),
        };
        stored_blocks += preview.stored_blocks;
        if preview.blocks + preview.uncounted_blocks > 0 {
            removes = true;
            writeln!(console.out, "  Tenant {name} keeps less, a day after the reload. {}", preview.text)?;
        }
        let is_checked =
            |(_, entry): &(usize, &SeriesRetention)| preview.stored_blocks > 0 && entry.hidden_by.is_none();
        for (index, entry) in entries.iter().enumerate().filter(is_checked) {
            *is_unused.entry((entry.line, &entry.selector)).or_insert(true) &=
                preview.unused_entries.as_ref().is_some_and(|unused| unused.contains(&index));
        }
    }
    if !removes {
        writeln!(console.out, "  {}", nothing_removed(stored_blocks))?;
    }
    for ((line, selector), _) in is_unused.into_iter().filter(|(_, is_unused)| *is_unused) {
        writeln!(
            console.err,
            "  WARNING: retention_by_series in line {line} decides for no stored series: {selector}"
        )?;
    }
    Ok(CommandOutcome::Good)
}

/// The server looks only one day ahead, and only at the blocks of its last round.
fn nothing_removed(stored_blocks: usize) -> &'static str {
    match stored_blocks {
        0 => "The server has listed no blocks, so nothing was compared. After an import, try again in a minute.",
        _ => "This file removes nothing more a day after the reload. A shorter retention may remove series later.",
    }
}

fn request_preview(
    server: &Connection,
    file: &TenantsFile,
    tenant: &TenantId,
    entries: &[SeriesRetention],
) -> Result<Preview, PreviewError> {
    let entry = |entry: &SeriesRetention| json!({ "match": entry.selector, "retention_ms": entry.retention.0 });
    let proposal = json!({
        "tenant": tenant.as_str(),
        "retention_ms": file.limits(tenant).retention.map(|retention| retention.0),
        "retention_by_series": Vec::from_iter(entries.iter().map(entry)),
    });
    let response = server.post_json("/api/v1/status/retention", &proposal)?.read(RESPONSE_BYTES_MAX)?;
    Ok(serde_json::from_slice::<PreviewResponse>(&response)?.data)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_without_blocks_is_no_all_clear() {
        assert!(nothing_removed(0).contains("nothing was compared"));
        assert!(nothing_removed(1).contains("a day after the reload"));
    }
}
