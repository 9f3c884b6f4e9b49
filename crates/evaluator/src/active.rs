//! Records running queries in a file. After a crash, the next start logs the queries that did not finish, because one
//! of them may be the cause. The file `queries.active` has Prometheus' format: `[`, then slots of [`SLOT_BYTES`] bytes,
//! each with a JSON object and a comma, or zeros. Writes are not synced to disk, so a crash of the machine may lose
//! them.
//!
//! A thread copies the running queries to the file, so that no query waits for a disk that hangs. The file is up to
//! [`WRITE_INTERVAL`] behind.
//!
//! Source: Prometheus `promql/query_logger.go`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use json::put_text;
use model::TimestampMs;
use parking_lot::{Condvar, Mutex, MutexGuard};
use process::task;

const FILE_NAME: &str = "queries.active";
const SLOT_BYTES: usize = 1000;
/// Pause of the thread before it adds entries. Most queries end sooner, and cost no write.
const WRITE_INTERVAL: Duration = Duration::from_millis(10);

/// The running queries. The thread ends with the last clone.
#[derive(Clone, Debug)]
pub struct ActiveQueries(Arc<Owner>);

#[derive(Debug)]
struct Owner(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// Never held during a write.
    slots: Mutex<Slots>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Slots {
    free: Vec<usize>,
    /// The slots that differ from the file, each with its entry. A free slot has none.
    changes: BTreeMap<usize, Option<Vec<u8>>>,
    /// The slots that have an entry in the file.
    written: BTreeSet<usize>,
    /// Whether the thread waits for a change.
    is_idle: bool,
    is_closed: bool,
}

/// A running query. Dropping it removes the entry.
#[derive(Debug)]
pub struct ActiveQuery {
    all: ActiveQueries,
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
        let slots = Mutex::new(Slots { free: (0..slots).rev().collect(), ..Slots::default() });
        let shared = Arc::new(Shared { slots, changed: Condvar::new() });
        let of_thread = Arc::clone(&shared);
        task::spawn_thread("active queries", move || of_thread.copy_to(&file))?;
        Ok((ActiveQueries(Arc::new(Owner(shared))), unfinished))
    }

    /// Adds an entry. Returns `None` if all slots are in use.
    pub fn begin(&self, query: &str, at: TimestampMs) -> Option<ActiveQuery> {
        let entry = encode(query, at);
        let Owner(shared) = &*self.0;
        let mut slots = shared.slots.lock();
        let slot = slots.free.pop()?;
        slots.changes.insert(slot, Some(entry));
        if std::mem::take(&mut slots.is_idle) {
            shared.changed.notify_one();
        }
        Some(ActiveQuery { all: self.clone(), slot })
    }
}

impl Drop for ActiveQuery {
    fn drop(&mut self) {
        let Owner(shared) = &*self.all.0;
        let mut slots = shared.slots.lock();
        slots.free.push(self.slot);
        slots.changes.remove(&self.slot);
        // Without a pause, because the process may be about to end.
        if slots.written.contains(&self.slot) {
            slots.changes.insert(self.slot, None);
            shared.changed.notify_one();
        }
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.0.slots.lock().is_closed = true;
        self.0.changed.notify_one();
    }
}

impl Shared {
    fn copy_to(&self, file: &File) {
        let mut slots = self.slots.lock();
        while !slots.is_closed || !slots.changes.is_empty() {
            if slots.changes.is_empty() {
                slots.is_idle = true;
                self.changed.wait(&mut slots);
                slots.is_idle = false;
            }
            if slots.changes.values().all(Option::is_some) {
                self.changed.wait_for(&mut slots, WRITE_INTERVAL);
            }
            let changes = std::mem::take(&mut slots.changes);
            slots.written.retain(|slot| !changes.contains_key(slot));
            slots.written.extend(changes.iter().filter(|(_, entry)| entry.is_some()).map(|(slot, _)| *slot));
            MutexGuard::unlocked(&mut slots, || {
                for (slot, entry) in changes {
                    if let Err(error) = file.write_all_at(entry.as_deref().unwrap_or(&[0; SLOT_BYTES]), offset(slot)) {
                        tracing::warn!(%error, "writing queries.active failed");
                    }
                }
            });
        }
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

    /// The unfinished queries that a new process would find, once the thread has written all changes.
    fn found(log: &ActiveQueries, folder: &Path) -> Option<String> {
        let is_written = |slots: &Slots| slots.is_idle && slots.changes.is_empty();
        while !is_written(&log.0.0.slots.lock()) {
            std::thread::yield_now();
        }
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
        assert_eq!(found(&log, folder.path()).unwrap(), left);
        // Simulates a crash: the slot was not cleared.
        let (_, after) = ActiveQueries::open(folder.path(), 2).unwrap();
        assert_eq!(after.unwrap(), left);
        drop(second);
        assert_eq!(found(&log, folder.path()), None);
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
        assert_eq!(found(&log, folder.path()).unwrap(), list);
        drop((b, c));
        assert_eq!(found(&log, folder.path()), None);
    }

    #[test]
    fn long_queries_are_truncated_between_characters() {
        let folder = tempfile::tempdir().unwrap();
        let (log, _) = ActiveQueries::open(folder.path(), 2).unwrap();
        for text in ["x".repeat(5000), "é".repeat(700), "<".repeat(999), "\u{2028}\"".repeat(400)] {
            let both = (log.begin(&text, AT).unwrap(), log.begin("short", AT).unwrap());
            let list: serde_json::Value = serde_json::from_str(&found(&log, folder.path()).unwrap()).unwrap();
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
