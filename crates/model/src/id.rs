//! Identifiers used on disk and in messages: tenants, series, partitions.

use std::fmt;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_128;

use crate::Labels;
use crate::varint::put_uvarint;

/// The owner of data. `anonymous` without tenancy.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TenantId(Arc<str>);

impl TenantId {
    /// The name of the tenant without tenancy.
    pub const ANONYMOUS: &str = "anonymous";

    /// Maximum length of a name in bytes.
    pub const BYTES_MAX: usize = 150;

    /// Returns `None` if the name is empty, too long, or has characters other than `a-zA-Z0-9!-_.*'()`, which object
    /// stores and Mimir support.
    pub fn new(name: &str) -> Option<TenantId> {
        let fits = !name.is_empty() && name.len() <= TenantId::BYTES_MAX && name != "." && name != "..";
        let known = |b: u8| b.is_ascii_alphanumeric() || b"!-_.*'()".contains(&b);
        (fits && name.bytes().all(known)).then(|| TenantId(name.into()))
    }

    /// The tenant without tenancy.
    pub fn anonymous() -> TenantId {
        TenantId(TenantId::ANONYMOUS.into())
    }

    /// Whether this is the default tenant.
    pub fn is_anonymous(&self) -> bool {
        self.as_str() == TenantId::ANONYMOUS
    }

    /// The name, as in paths of object stores.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for TenantId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The id of a series everywhere: XXH3-128 with seed 0 over the tenant, followed by name and value of each label,
/// each with its length as uvarint. Labels are sorted by name and have no empty values. This must never change.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SeriesId(pub u128);

impl SeriesId {
    /// Computes the id of `labels` in `tenant`. `scratch` is a buffer that saves an allocation.
    pub fn compute(tenant: &TenantId, labels: &Labels, scratch: &mut Vec<u8>) -> SeriesId {
        scratch.clear();
        SeriesId::put_tenant(tenant, scratch);
        scratch.extend_from_slice(labels.as_packed());
        SeriesId::from_packed(scratch)
    }

    /// Appends the part of the hashed text before the packed labels.
    pub fn put_tenant(tenant: &TenantId, out: &mut Vec<u8>) {
        put_uvarint(out, tenant.0.len() as u64);
        out.extend_from_slice(tenant.0.as_bytes());
    }

    /// Computes the id from a tenant (see [`SeriesId::put_tenant`]) followed by packed labels (see
    /// [`Labels::as_packed`]).
    pub fn from_packed(tenant_and_labels: &[u8]) -> SeriesId {
        SeriesId(xxh3_128(tenant_and_labels))
    }

    /// The partition of the series: the highest bits of the id. `partition_count` must be a power of two.
    pub fn partition(self, partition_count: u32) -> PartitionId {
        debug_assert!(partition_count.is_power_of_two());
        let bits = partition_count.trailing_zeros();
        if bits == 0 {
            return PartitionId(0);
        }
        PartitionId(u32::try_from(self.0 >> (128 - bits)).expect("fewer than 32 bits are left"))
    }
}

impl fmt::Debug for SeriesId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// A partition of the [`SeriesId`]s. Their number is a power of two.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PartitionId(pub u32);

#[cfg(test)]
mod tests {
    use super::*;

    fn check(tenant: &str, labels: &[(&str, &str)], expected: &str) {
        let labels = Labels::from_pairs(labels.iter().copied()).unwrap();
        let id = SeriesId::compute(&TenantId::new(tenant).unwrap(), &labels, &mut Vec::new());
        assert_eq!(format!("{id:?}"), expected);
    }

    /// Expected values from xxHash's C library. These ids are on disks and must never change.
    #[test]
    fn series_ids_are_stable() {
        check("anonymous", &[], "67b8427744602bc4ca1f9d8f5fc481ba");
        check("anonymous", &[("__name__", "up")], "3563704cb959c4af6d2939bf26c4336c");
        check(
            "anonymous",
            &[("job", "node"), ("__name__", "up"), ("instance", "a:9100")],
            "a7ca86e195ea23a710347c09ef7e866e",
        );
        check("tenant-1", &[("__name__", "up")], "b5bebeed4f9300f4cbe73d30a558b5d5");
    }

    #[test]
    fn partitions_are_the_highest_bits_of_ids() {
        let id = SeriesId(0xabcd_0000_0000_0000_0000_0000_0000_0000);
        assert_eq!(id.partition(1), PartitionId(0));
        assert_eq!(id.partition(16), PartitionId(0xa));
        assert_eq!(id.partition(64), PartitionId(0b10_1010));
    }

    #[test]
    fn tenants_must_be_valid_object_names() {
        for name in ["", ".", "..", "a/b", "a b", "ä", &"x".repeat(151)] {
            assert_eq!(TenantId::new(name), None, "{name}");
        }
        assert!(TenantId::new("team-a_1.(x)*'!").is_some());
    }
}
