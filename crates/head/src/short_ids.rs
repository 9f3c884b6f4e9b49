//! Finds series by the lowest bytes of their ids, which is all that compact messages have.

use batch::{SeriesIndex, ShortIdBytes};
use model::{PartitionId, SeriesId, TenantId};

use crate::Head;

impl SeriesIndex for Head {
    fn complete(&self, tenant: &TenantId, partition: PartitionId, bytes: ShortIdBytes, ids: &mut [SeriesId]) {
        let Some(tenant) = self.tenant(tenant) else { return };
        let Some(index) = tenant.get(partition) else { return };
        let stands_for = |short, id| bytes.shorten(id) == short && index.scope.partition_of(id) == partition;
        index.complete_ids(ids, stands_for);
    }
}

#[cfg(test)]
mod tests {
    use model::Labels;

    use super::*;
    use crate::partition::Partition;
    use crate::series::MemSeries;

    #[test]
    fn the_order_of_series_decides_between_equal_short_ids() {
        let twin = 1 << 24 | 1;
        let mut partition = Partition::default();
        for id in [1, 2, 3, twin, 4] {
            partition.insert(SeriesId(id), Labels::default().packed(), MemSeries::default(), &[]);
        }
        for ids in [[1, 2], [3, twin], [twin, 4], [4, 2], [2, 77]] {
            let mut short = ids.map(|id| ShortIdBytes::MIN.shorten(SeriesId(id)));
            partition.complete_ids(&mut short, |short, id| ShortIdBytes::MIN.shorten(id) == short);
            assert_eq!(short, ids.map(SeriesId));
        }
    }
}
