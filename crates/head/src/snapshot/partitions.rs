//! The frames of partitions, in which each series has the text of its labels.

use model::{PartitionId, TenantId};

use super::frames::{Fields, Writer, put_bytes, put_count, put_frame_header};
use super::kind;
use super::series::{
    ReadOpen, put_open_histograms, put_samples, read_open_histograms, read_samples, reserve_file_numbers,
};
use crate::partition::Partition;
use crate::tenant::{Index, Tenant};
use crate::usage::Usage;
use crate::{Error, Head};

/// Minimum size of a series in a frame: its ID and six lengths and counts.
const SERIES_BYTES_MIN: usize = 16 + 6 * 4;

impl Writer {
    /// Writes the frames of a tenant's partitions.
    pub(super) fn partitions(
        &mut self,
        id: &TenantId,
        tenant: &Tenant,
        count: u32,
        body: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let begin = |body: &mut Vec<u8>, partition: PartitionId| {
            body.clear();
            put_bytes(body, id.as_str().as_bytes());
            body.extend_from_slice(&partition.0.to_le_bytes());
            body.extend_from_slice(&tenant.applied(partition).to_le_bytes());
        };
        let Some(all) = tenant.lock_shared() else {
            for partition in 0..count {
                let index = tenant.lock(partition);
                begin(body, PartitionId(partition));
                put_series(body, &index, (0..).take(index.ids().len()));
                drop(index);
                self.frame(kind::PARTITION, body)?;
            }
            return Ok(());
        };
        let mut refs = vec![Vec::new(); count as usize];
        (0..).zip(all.ids()).for_each(|(r, id)| refs[id.partition(count).0 as usize].push(r));
        // These frames are small, so they are written together.
        let mut frames = Vec::new();
        for (partition, refs) in (0..).map(PartitionId).zip(refs) {
            if !refs.is_empty() || tenant.applied(partition) > 0 {
                begin(body, partition);
                put_series(body, &all, refs.iter().copied());
                put_frame_header(&mut frames, kind::PARTITION, body);
                frames.extend_from_slice(body);
                self.frames += 1;
            }
        }
        drop(all);
        self.write(&frames)
    }
}

fn put_series(out: &mut Vec<u8>, partition: &Partition, refs: impl Iterator<Item = u32> + Clone) {
    put_count(out, refs.clone().count());
    let mut packed = Vec::new();
    for r in refs.clone() {
        let id = partition.ids()[r as usize];
        out.extend_from_slice(&id.0.to_le_bytes());
        put_bytes(out, partition.postings().pack(r, &mut packed).as_bytes());
        put_samples(out, partition, r);
    }
    put_open_histograms(out, partition, refs);
}

pub(super) fn read_partition(f: &mut Fields<'_>, head: &Head, tenant: &Tenant, read_open: ReadOpen) -> Option<()> {
    let p = PartitionId(f.u32()?);
    let applied = f.u64()?;
    let count = f.u32()? as usize;
    tenant.split_for(count, &head.usage);
    let mut partition = tenant.get(p)?;
    tenant.set_applied(p, applied);
    let first = partition.series().len();
    read_series(f, count, read_open, &mut partition)?;
    let usage = Usage::from_index(&partition, first);
    tenant.usage.lock().merge(&usage);
    head.usage.lock().merge(&usage);
    reserve_file_numbers(&head.files, &partition.series()[first..]);
    Some(())
}

/// Adds the series of a frame to an index, which may have those of other partitions.
fn read_series(f: &mut Fields<'_>, count: usize, read_open: ReadOpen, partition: &mut Index<'_>) -> Option<()> {
    let first = u32::try_from(partition.series().len()).ok()?;
    if first == 0 {
        // The frame contains the series, so its length limits the allocation.
        partition.reserve(count.min(f.0.len() / SERIES_BYTES_MIN));
    }
    let mut buffer = Vec::new();
    for _ in 0..count {
        let id = f.id().filter(|id| partition.find(*id).is_none())?;
        let labels = f.packed()?;
        let (s, open_chunk) = read_samples(f, read_open, &mut buffer)?;
        partition.insert(id, labels, s, open_chunk);
    }
    read_open_histograms(f, partition, first)
}
