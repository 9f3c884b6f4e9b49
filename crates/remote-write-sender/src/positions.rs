//! Saves in a file up to which WAL position each entry has sent everything.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster::Replica;
use disk::Disk;
use parking_lot::Mutex;
use remote_write_queue::Position;
use role_api::SentProgress;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

/// Identifies an entry of `remote_write` through reloads and restarts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct EntryId {
    /// The name in the configuration. May be empty.
    pub(crate) name: String,
    /// The URL without password.
    pub(crate) url: String,
    /// Number of earlier entries with the same name and URL.
    #[serde(default)]
    pub(crate) index: usize,
}

impl EntryId {
    pub(crate) fn from_progress(entry: &SentProgress) -> EntryId {
        EntryId { name: entry.name.clone(), url: entry.url.clone(), index: entry.index }
    }
}

/// For each of the `wanted` entries, the index of the known one that it continues: the same, else one with the same
/// name, else one with the same URL.
pub(crate) fn continued(known: &[EntryId], wanted: &[EntryId]) -> Vec<Option<usize>> {
    let rules: [fn(&EntryId, &EntryId) -> bool; 3] =
        [|a, b| a == b, |a, b| !a.name.is_empty() && a.name == b.name, |a, b| a.url == b.url];
    let mut found = vec![None; wanted.len()];
    for is_same in rules {
        for (at, id) in wanted.iter().enumerate() {
            if found[at].is_none() {
                found[at] = (0..known.len()).find(|n| !found.contains(&Some(*n)) && is_same(&known[*n], id));
            }
        }
    }
    found
}

/// The saved state of an entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedPosition {
    #[serde(flatten)]
    pub(crate) id: EntryId,
    /// Everything before this position was delivered or dropped.
    pub(crate) next: Position,
    /// When the entry was added, in ms: here, or on the member whose progress this one has followed.
    pub(crate) since: i64,
    /// Whether the WAL may have samples from `next` on that this member copied when it joined its group.
    #[serde(default)]
    pub(crate) is_in_copy: bool,
    /// The number of shards of the last sender; 0 if it is unknown.
    #[serde(default, alias = "checkpoint", deserialize_with = "read_shards")]
    pub(crate) shards: u32,
    /// Up to these positions, the WALs of other members were delivered or dropped.
    #[serde(skip)]
    pub(crate) sent: BTreeMap<Replica, Position>,
    /// Like `sent`, but as other members have reported it. It is not passed on, or a member would get its own position
    /// back.
    #[serde(skip)]
    pub(crate) reported: BTreeMap<Replica, Position>,
}

impl SavedPosition {
    pub(crate) fn new(id: EntryId, next: Position, since: i64, is_in_copy: bool) -> SavedPosition {
        SavedPosition { id, next, since, is_in_copy, shards: 0, sent: BTreeMap::new(), reported: BTreeMap::new() }
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Content {
    entries: Vec<SavedPosition>,
}

pub(crate) struct Positions {
    disk: Arc<dyn Disk>,
    folder: PathBuf,
    state: Mutex<State>,
    /// Held while the file is written.
    writing: Mutex<()>,
}

#[derive(Default)]
struct State {
    entries: Vec<SavedPosition>,
    has_changed: bool,
    failures_in_a_row: u64,
}

const FILE: &str = "remote_write.json";

impl Positions {
    /// Reads the file in `folder`, if it exists. Fails if it is unreadable or corrupt.
    pub(crate) fn open(disk: Arc<dyn Disk>, folder: &Path) -> std::io::Result<Positions> {
        let entries = match disk.open(&folder.join(FILE)) {
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => Vec::new(),
            Err(e) => return Err(e),
            Ok(file) => {
                let len = usize::try_from(file.len()?).map_err(std::io::Error::other)?;
                serde_json::from_slice::<Content>(&file.bytes(0, len)?)?.entries
            }
        };
        Ok(Positions::new(disk, folder, without_tokens(entries)))
    }

    /// Starts without remembered positions.
    pub(crate) fn empty(disk: Arc<dyn Disk>, folder: &Path) -> Positions {
        Positions::new(disk, folder, Vec::new())
    }

    fn new(disk: Arc<dyn Disk>, folder: &Path, entries: Vec<SavedPosition>) -> Positions {
        let state = Mutex::new(State { entries, ..State::default() });
        Positions { disk, folder: folder.to_owned(), state, writing: Mutex::default() }
    }

    pub(crate) fn all(&self) -> Vec<SavedPosition> {
        self.state.lock().entries.clone()
    }

    /// Replaces the saved state of an entry.
    pub(crate) fn set(&self, remembered: SavedPosition) {
        let mut state = self.state.lock();
        match state.entries.iter_mut().find(|entry| entry.id == remembered.id) {
            Some(entry) if *entry == remembered => return,
            Some(entry) => *entry = remembered,
            None => state.entries.push(remembered),
        }
        state.has_changed = true;
    }

    pub(crate) fn remove(&self, id: &EntryId) {
        let mut state = self.state.lock();
        let count = state.entries.len();
        state.entries.retain(|entry| entry.id != *id);
        state.has_changed |= state.entries.len() != count;
    }

    /// Whether there is something to save.
    pub(crate) fn have_changed(&self) -> bool {
        self.state.lock().has_changed
    }

    /// Writes the file if something has changed. Blocks the thread.
    pub(crate) fn save(&self) -> std::io::Result<()> {
        let _one_at_a_time = self.writing.lock();
        let content = {
            let mut state = self.state.lock();
            if !std::mem::take(&mut state.has_changed) {
                return Ok(());
            }
            Content { entries: state.entries.clone() }
        };
        let written = self.disk.replace(&self.folder.join(FILE), &serde_json::to_vec(&content)?);
        let mut state = self.state.lock();
        state.has_changed |= written.is_err();
        state.failures_in_a_row = if written.is_err() { state.failures_in_a_row + 1 } else { 0 };
        written
    }

    pub(crate) fn failures_in_a_row(&self) -> u64 {
        self.state.lock().failures_in_a_row
    }
}

/// Version 0.6 saved a checkpoint with a list of shards. The rest of it is not needed: `next` is before every unfinished sample.
fn read_shards<'de, D: Deserializer<'de>>(from: D) -> Result<u32, D::Error> {
    let saved = Value::deserialize(from)?;
    let listed = || {
        let checkpoint: Value = serde_json::from_str(saved["text"].as_str()?).ok()?;
        Some(checkpoint["shards"].as_array()?.len() as u64)
    };
    Ok(saved.as_u64().or_else(listed).and_then(|count| u32::try_from(count).ok()).unwrap_or(0))
}

/// Earlier versions saved URLs with their tokens. Entries that differed only by these are identified by their index.
fn without_tokens(mut entries: Vec<SavedPosition>) -> Vec<SavedPosition> {
    for at in 0..entries.len() {
        entries[at].id.url = config::without_secrets(&entries[at].id.url, "xxxxx");
        while entries[..at].iter().any(|earlier| earlier.id == entries[at].id) {
            entries[at].id.index += 1;
        }
    }
    entries
}

#[cfg(test)]
mod tests {
    use disk::SimDisk;

    use super::*;

    fn remembered(name: &str, next: Position) -> SavedPosition {
        let id = EntryId { name: name.into(), url: "http://h".into(), index: 0 };
        SavedPosition { shards: 2, ..SavedPosition::new(id, next, 5, next > 2) }
    }

    #[test]
    fn only_the_number_of_shards_is_read_of_a_released_checkpoint() {
        for (text, shards) in [(r#"{"batches":[[0,1]],"shards":[{"batches":1},{"batches":0}]}"#, 2), ("damaged", 0)] {
            let checkpoint = serde_json::json!({ "at_ms": 7, "text": text });
            let saved = format!(r#"{{"name":"a","url":"http://h","next":1,"since":5,"checkpoint":{checkpoint}}}"#);
            let read: SavedPosition = serde_json::from_str(&saved).unwrap();
            assert_eq!(read, SavedPosition { shards, ..remembered("a", 1) });
        }
    }

    #[test]
    fn entries_that_were_saved_with_tokens_are_recognised() {
        let saved =
            |url: &str, index| SavedPosition::new(EntryId { name: String::new(), url: url.into(), index }, 1, 5, false);
        let found = without_tokens(vec![saved("http://h?token=a", 0), saved("http://h?token=b", 0)]);
        let url = config::url::Url::parse("http://h?token=a").unwrap().to_string();
        assert_eq!(found, [saved(&url, 0), saved(&url, 1)]);
    }

    #[test]
    fn an_entry_continues_the_one_with_the_same_name_or_url() {
        let id = |name: &str, url: &str| EntryId { name: name.into(), url: url.into(), index: 0 };
        let known = [id("", "a"), id("x", "b"), id("", "c")];
        for (wanted, expected) in [
            (vec![id("", "c"), id("", "a")], vec![Some(2), Some(0)]),
            (vec![id("x", "new"), id("named", "a")], vec![Some(1), Some(0)]),
            (vec![id("", "new"), id("y", "b")], vec![None, Some(1)]),
            (vec![id("y", "a"), id("", "a")], vec![None, Some(0)]),
        ] {
            assert_eq!(continued(&known, &wanted), expected, "{wanted:?}");
        }
    }

    #[test]
    fn positions_survive_a_restart_and_damage_is_an_error() {
        let disk = SimDisk::new();
        let folder = Path::new("/data");
        disk.create_dir_all(folder).unwrap();
        let positions = Positions::open(Arc::new(disk.clone()), folder).unwrap();
        assert_eq!(positions.all(), []);
        for remembered in [remembered("a", 1), remembered("b", 2), remembered("a", 3)] {
            positions.set(remembered);
        }
        positions.save().unwrap();
        let again = Positions::open(Arc::new(disk.clone()), folder).unwrap();
        assert_eq!(again.all(), [remembered("a", 3), remembered("b", 2)]);
        again.remove(&remembered("a", 0).id);
        again.save().unwrap();
        assert_eq!(Positions::open(Arc::new(disk.clone()), folder).unwrap().all(), [remembered("b", 2)]);
        disk.open(&folder.join(FILE)).unwrap().write_at(b"x", 0).unwrap();
        assert!(Positions::open(Arc::new(disk), folder).is_err());
    }
}
