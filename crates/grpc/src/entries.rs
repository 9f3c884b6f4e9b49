//! Refers to generation entries by name, so that a push need not contain the entry itself.
//!
//! A name contains the generation and a checksum of the entry, because a recreated control plane starts again with the
//! first generation. A restarted receiver has no entries. It requests the entry, and the sender sends it.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use cluster::{ClusterMap, Group, GroupId};
use parking_lot::Mutex;
use proto::v1::Frame;
use replication::GroupEntry;
use tokio::sync::watch;
use tonic::Status;

/// Maximum number of entries that a receiver remembers. It is in one group, and the generations of writers differ by
/// one or two.
const RECENT_MAX: usize = 16;

/// The name of an entry in a push.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EntryName {
    pub(crate) group: u32,
    pub(crate) generation: u64,
    pub(crate) crc32c: u32,
}

/// An entry with its name and encoding.
#[derive(Debug)]
pub(crate) struct NamedEntry {
    pub(crate) name: EntryName,
    pub(crate) frame: Frame,
    entry: GroupEntry,
}

impl NamedEntry {
    pub(crate) fn from_entry(entry: &GroupEntry) -> NamedEntry {
        let frame = proto::seal(Bytes::from(entry.encode()));
        NamedEntry { name: name_of(entry, frame.crc32c), frame, entry: entry.clone() }
    }
}

fn name_of(entry: &Group, crc32c: u32) -> EntryName {
    EntryName { group: entry.id().0, generation: entry.newest().number.0, crc32c }
}

/// What a sender knows about one receiver.
#[derive(Debug, Default)]
pub(crate) struct SentEntry {
    /// The last entry that was sent, and whether the receiver has it. The lock guards a pointer and is never held
    /// across an await.
    last: Mutex<Option<(Arc<NamedEntry>, bool)>>,
}

impl SentEntry {
    /// Returns the name of the entry, and whether the receiver has it.
    pub(crate) fn name(&self, entry: &GroupEntry) -> (Arc<NamedEntry>, bool) {
        let mut last = self.last.lock();
        match &*last {
            Some((named, is_known)) if Arc::ptr_eq(&named.entry, entry) || named.entry == *entry => {
                (named.clone(), *is_known)
            }
            _ => {
                let named = Arc::new(NamedEntry::from_entry(entry));
                *last = Some((named.clone(), false));
                (named, false)
            }
        }
    }

    /// Records whether the receiver knows the entry, after its response to a push.
    pub(crate) fn set_known(&self, name: EntryName, is_known: bool) {
        if let Some(last) = self.last.lock().as_mut().filter(|(named, _)| named.name == name) {
            last.1 = is_known;
        }
    }
}

/// The entries that a receiver knows.
pub(crate) struct ReceivedEntries {
    /// Newest last. The lock guards a short list and is never held across an await.
    recent: Mutex<VecDeque<(EntryName, GroupEntry)>>,
    map: Option<watch::Receiver<Arc<ClusterMap>>>,
}

impl ReceivedEntries {
    pub(crate) fn new(map: Option<watch::Receiver<Arc<ClusterMap>>>) -> ReceivedEntries {
        ReceivedEntries { recent: Mutex::default(), map }
    }

    /// Returns the entry with this name, if it was received before or is in the map.
    pub(crate) fn find(&self, name: EntryName) -> Option<GroupEntry> {
        if let Some((_, entry)) = self.recent.lock().iter().rev().find(|(known, _)| *known == name) {
            return Some(entry.clone());
        }
        let group = self.map.as_ref()?.borrow().group(GroupId(name.group))?.clone();
        let of_map = name_of(&group, crc32c::crc32c(&group.encode()));
        (of_map == name).then(|| self.remember(name, Arc::new(group)))
    }

    /// Decodes and remembers the entry that was sent with this name.
    pub(crate) fn receive(&self, name: EntryName, frame: Frame) -> Result<GroupEntry, Status> {
        let crc32c = frame.crc32c;
        let bytes = proto::open(Some(frame), Group::ENCODED_BYTES_MAX)?;
        if let Some(known) = self.find(name).filter(|_| crc32c == name.crc32c) {
            return Ok(known);
        }
        let group = Group::decode(&bytes).map_err(|e| Status::invalid_argument(format!("read entry: {e}")))?;
        if name_of(&group, crc32c) != name {
            return Err(Status::invalid_argument("the entry does not match its name"));
        }
        Ok(self.remember(name, Arc::new(group)))
    }

    fn remember(&self, name: EntryName, entry: GroupEntry) -> GroupEntry {
        let mut recent = self.recent.lock();
        recent.push_back((name, entry.clone()));
        if recent.len() > RECENT_MAX {
            recent.pop_front();
        }
        entry
    }
}
