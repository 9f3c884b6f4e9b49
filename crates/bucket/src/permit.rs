//! The permit that deleting a block needs. It lists every reason for which Narthex deletes one.

use ulid::Ulid;

/// Allows deleting one block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletionPermit {
    pub block: Ulid,
    pub reason: DeletionReason,
}

/// Only [`DeletionReason::Gate`] removes samples from the results of queries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeletionReason {
    /// The compactor's gate has approved the removal. The string is the text of the deletion mark.
    Gate(String),
    /// The block lacks its `meta.json` or another file, so no reader has its samples.
    Incomplete,
    /// An ingester cut the block in an attempt that failed before its manifest was written. The head has the samples.
    Unlisted,
    /// An earlier move copied the block to the object store. The local bucket has rewritten or emptied it since.
    OutdatedCopy,
    /// The block waited in the data directory, and is now in the object store.
    Uploaded,
    /// A backup has replaced the block, or the user requested that the backup drop it.
    PrunedBackup,
}

impl DeletionReason {
    pub fn permit(self, block: Ulid) -> DeletionPermit {
        DeletionPermit { block, reason: self }
    }
}
