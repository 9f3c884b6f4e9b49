//! Records running queries in a file. After a crash, the next start logs the queries that did not finish, because one
//! of them may be the cause. The file `queries.active` has Prometheus' format: `[`, then slots of [`SLOT_BYTES`] bytes,
//! each with a JSON object and a comma, or zeros. Writes are not synced to disk, so a crash of the machine may lose
//! them.
//!
//! Source: Prometheus `promql/query_logger.go`.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use json::put_text;
use model::TimestampMs;

const FILE_NAME: &str = "queries.active";
const SLOT_BYTES: usize = 1000;

/// The file and its free slots.
#[derive(Clone, Debug)]
pub struct ActiveQueries {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    file: File,
    /// Held only to push or pop a slot. Never longer than the number of slots in the file.
    free: Mutex<Vec<usize>>,
}

/// A running query. Dropping it removes the entry.
#[derive(Debug)]
pub struct ActiveQuery {
    shared: Arc<Shared>,
    slot: usize,
}

impl ActiveQueries {
    /// Creates the file with space for `slots` queries. Also returns the queries that the previous process left
    /// unfinished, as a JSON list, if there were any.
    pub fn open(folder: &Path, slots: usize) -> io::Result<(ActiveQueries, Option<String>)> {
        let path = folder.join(FILE_NAME);
        let bytes = 1 + slots * SLOT_BYTES;
        let unfinished = match File::open(&path) {
            Ok(old) => {
                let mut content = Vec::new();
                old.take(bytes as u64).read_to_end(&mut content)?;
                unfinished(&content)
            }
            Err(e) if e.kind() == io::ErrorKind::NotFound => None,
            Err(e) => return Err(e),
        };
        let file = File::create(&path)?;
        file.set_len(bytes as u64)?;
        file.write_all_at(b"[", 0)?;
        let free = Mutex::new((0..slots).rev().collect());
        Ok((ActiveQueries { shared: Arc::new(Shared { file, free }) }, unfinished))
    }

    /// Writes an entry. Returns `None` if all slots are in use. If the write fails, the entry is missing, but the query
    /// runs.
    pub fn begin(&self, query: &str, at: TimestampMs) -> Option<ActiveQuery> {
        let slot = self.shared.free.lock().unwrap_or_else(PoisonError::into_inner).pop()?;
        let entry = ActiveQuery { shared: self.shared.clone(), slot };
        if let Err(e) = self.shared.file.write_all_at(&encode(query, at), offset(slot)) {
            tracing::warn!(error = %e, "write active query failed");
        }
        Some(entry)
    }
}

impl Drop for ActiveQuery {
    fn drop(&mut self) {
        if let Err(e) = self.shared.file.write_all_at(&[0; SLOT_BYTES], offset(self.slot)) {
            tracing::warn!(error = %e, "clear active query failed");
        }
        self.shared.free.lock().unwrap_or_else(PoisonError::into_inner).push(self.slot);
    }
}

fn offset(slot: usize) -> u64 {
    (1 + slot * SLOT_BYTES) as u64
}

/// Encodes an entry as a slot. Long queries are truncated.
fn encode(query: &str, at: TimestampMs) -> Vec<u8> {
    let entry = |text: &str| {
        let mut out = b"{\"query\":".to_vec();
        put_text(&mut out, text);
        out.extend_from_slice(format!(",\"timestamp_sec\":{}}}", at.0.div_euclid(1000)).as_bytes());
        out
    };
    let mut length = query.len().min(SLOT_BYTES);
    let mut slot = loop {
        while !query.is_char_boundary(length) {
            length -= 1;
        }
        let out = entry(&query[..length]);
        // Escapes make the JSON longer than the query.
        match out.len().checked_sub(SLOT_BYTES - 1) {
            None | Some(0) => break out,
            Some(over) => length = length.saturating_sub(over.div_ceil(6)),
        }
    };
    slot.resize(SLOT_BYTES - 1, 0);
    slot.push(b',');
    slot
}

/// The entries of a file as a JSON list, if there are any.
fn unfinished(content: &[u8]) -> Option<String> {
    let bytes: Vec<u8> = content.iter().copied().filter(|b| *b != 0).collect();
    let text = String::from_utf8_lossy(&bytes);
    let entries = text.strip_prefix('[')?.trim_end_matches(',');
    (!entries.is_empty()).then(|| format!("[{entries}]"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT: TimestampMs = TimestampMs(1_772_317_800_999);

    /// The unfinished queries that a new process would find.
    fn found(folder: &Path) -> Option<String> {
        unfinished(&std::fs::read(folder.join(FILE_NAME)).unwrap())
    }

    #[test]
    fn the_next_start_reports_unfinished_queries() {
        let folder = tempfile::tempdir().unwrap();
        let (log, before) = ActiveQueries::open(folder.path(), 3).unwrap();
        assert_eq!(before, None);
        let first = log.begin("up", AT).unwrap();
        let second = log.begin("sum(\"<\\n\")", AT).unwrap();
        assert_eq!(std::fs::metadata(folder.path().join(FILE_NAME)).unwrap().len(), 3001);
        drop(first);
        let left = r#"[{"query":"sum(\"\u003c\\n\")","timestamp_sec":1772317800}]"#;
        assert_eq!(found(folder.path()).unwrap(), left);
        // Simulates a crash: the slot was not cleared.
        let (_, after) = ActiveQueries::open(folder.path(), 2).unwrap();
        assert_eq!(after.unwrap(), left);
        drop(second);
        assert_eq!(found(folder.path()), None);
    }

    #[test]
    fn slots_are_limited_and_reused() {
        let folder = tempfile::tempdir().unwrap();
        let (log, _) = ActiveQueries::open(folder.path(), 2).unwrap();
        let a = log.begin("a", AT).unwrap();
        let b = log.begin("b", AT).unwrap();
        assert!(log.begin("c", AT).is_none());
        drop(a);
        let c = log.begin("c", AT).unwrap();
        let list = r#"[{"query":"c","timestamp_sec":1772317800},{"query":"b","timestamp_sec":1772317800}]"#;
        assert_eq!(found(folder.path()).unwrap(), list);
        drop((b, c));
        assert_eq!(found(folder.path()), None);
    }

    #[test]
    fn long_queries_are_truncated_between_characters() {
        let folder = tempfile::tempdir().unwrap();
        let (log, _) = ActiveQueries::open(folder.path(), 2).unwrap();
        for text in ["x".repeat(5000), "é".repeat(700), "<".repeat(999), "\u{2028}\"".repeat(400)] {
            let both = (log.begin(&text, AT).unwrap(), log.begin("short", AT).unwrap());
            let list: serde_json::Value = serde_json::from_str(&found(folder.path()).unwrap()).unwrap();
            let queries: Vec<&str> = list.as_array().unwrap().iter().map(|e| e["query"].as_str().unwrap()).collect();
            let [query] = queries[..].iter().filter(|q| **q != "short").collect::<Vec<_>>()[..] else {
                panic!("{queries:?}")
            };
            assert!(queries.len() == 2 && text.starts_with(query) && query.len() > 100, "{query}");
            drop(both);
        }
    }

    #[test]
    fn an_invalid_file_has_no_queries() {
        for content in ["", "[", "[\0\0", "x", "\0"] {
            assert_eq!(unfinished(content.as_bytes()), None, "{content:?}");
        }
    }
}
