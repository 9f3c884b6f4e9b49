//! The permit that deleting a block needs. It lists every reason for which Narthex deletes one.

use ulid::Ulid;

/// Allows deleting one block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Permit {
    pub block: Ulid,
    pub reason: Reason,
}

/// Only [`Reason::Gate`] removes samples from the results of queries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The compactor's gate has decided it, with this text of the deletion mark.
    Gate(String),
    /// The block lacks its `meta.json` or another file, so no reader has its samples.
    Incomplete,
    /// An ingester has cut it in an attempt that has failed before its manifest. The head has its samples.
    Unlisted,
    /// An earlier move has copied it to the object store. The local bucket has rewritten or emptied it since.
    OutdatedCopy,
    /// It has waited in the data directory, and the object store has it now.
    Uploaded,
    /// A backup has replaced it, or was asked to drop it.
    PrunedBackup,
}

impl Reason {
    pub fn permit(self, block: Ulid) -> Permit {
        Permit { block, reason: self }
    }
}
