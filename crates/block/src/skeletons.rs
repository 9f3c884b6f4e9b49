//! The layout of the file `skeletons`. It is derived from the chunks, so a block is complete without it.
//!
//! ```text
//! a record for each series with skeletons, in the order of the index:
//!     1 if they stand for all its chunks, else 0 | for each: varint mint, uvarint maxt - mint, length, bytes | CRC
//! pages of the table, each with 256 entries but the last: (u32 series, u64 offset, u32 length of the record)… | CRC
//! directory: (u32 first series of a page)… | CRC
//! footer: "NXSK" | u8 version | the block's ULID | u64 offset of the table | u32 entries | CRC
//! ```

use crate::{BlockMeta, CRC_BYTES};

/// The magic number, followed by the version.
pub(crate) const MAGIC: &[u8; 5] = b"NXSK\x01";
pub(crate) const FOOTER_BYTES: u64 = MAGIC.len() as u64 + 16 + 8 + 4 + CRC_BYTES;
pub(crate) const ENTRY_BYTES: usize = 16;
pub(crate) const PAGE_ENTRIES: usize = 256;

/// Length of the blocks that ingesters write.
const INGESTED_MS: i64 = 2 * 3_600_000;

impl BlockMeta {
    /// Whether the compactor gives this block skeletons. Queries look for them in no other.
    pub fn may_have_skeletons(&self) -> bool {
        self.compaction.level > 1 || self.max_time.saturating_sub(self.min_time) > INGESTED_MS
    }
}
