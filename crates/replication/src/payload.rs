//! What the protocol needs to know about a batch.

use std::fmt::Debug;

use model::TimestampMs;

/// The name that identifies a batch on all replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct BatchKey {
    /// Random id of the writer process, generated when it starts.
    pub writer: u64,
    /// Number of the batch, counted by the writer for each group.
    pub seq: u64,
}

/// A batch: a real one, or one of the simulation. Cheap to clone.
pub trait Payload: Clone + Debug {
    fn key(&self) -> BatchKey;
    /// Least and greatest timestamp. `None` without samples; such a batch touches no range.
    fn bounds(&self) -> Option<(TimestampMs, TimestampMs)>;
    /// Size that counts towards limits in bytes.
    fn bytes(&self) -> usize;
}

/// Batches are shared, so that appending one to the WAL, applying it and remembering it does not copy it.
impl<P: Payload> Payload for std::sync::Arc<P> {
    fn key(&self) -> BatchKey {
        P::key(self)
    }

    fn bounds(&self) -> Option<(TimestampMs, TimestampMs)> {
        P::bounds(self)
    }

    fn bytes(&self) -> usize {
        P::bytes(self)
    }
}

impl Payload for batch::Batch {
    fn key(&self) -> BatchKey {
        let header = self.header();
        BatchKey { writer: header.writer, seq: header.seq }
    }

    fn bounds(&self) -> Option<(TimestampMs, TimestampMs)> {
        self.time_bounds().map(|(mint, maxt)| (TimestampMs(mint), TimestampMs(maxt)))
    }

    fn bytes(&self) -> usize {
        batch::Batch::bytes(self).len()
    }
}

#[cfg(test)]
mod tests {
    use batch::{Batch, BatchBuilder, BatchHeader};
    use model::{PartitionId, SeriesId, TenantId};

    use super::*;

    #[test]
    fn a_batch_of_the_wire_is_a_payload() {
        let header = BatchHeader { group: 1, generation: 2, writer: 3, seq: 4 };
        let mut builder = BatchBuilder::new();
        let finish = |builder: &mut BatchBuilder| {
            let mut bytes = Vec::new();
            builder.finish(header, &TenantId::anonymous(), &mut bytes);
            Batch::parse(bytes.into()).unwrap()
        };
        assert_eq!(Payload::bounds(&finish(&mut builder)), None);
        for at in [30, 10, 20] {
            builder.push(PartitionId(0), SeriesId(1), at, 1.0);
        }
        let batch = finish(&mut builder);
        assert_eq!(Payload::key(&batch), BatchKey { writer: 3, seq: 4 });
        assert_eq!(Payload::bounds(&batch), Some((TimestampMs(10), TimestampMs(30))));
        assert_eq!(Payload::bytes(&batch), batch.bytes().len());
    }
}
