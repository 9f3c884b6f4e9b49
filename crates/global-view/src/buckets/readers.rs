//! Which tenant reads which source of a bucket. A source is a folder of Mimir, or a `tenant_id` of Thanos. Pure data.

use config::foreign_buckets::{ForeignBucket, ForeignTenant};
use health::{Problem, ProblemName};
use model::TenantId;
use tenants::TenantsFile;

/// A tenant that reads foreign buckets.
#[derive(Clone, Copy)]
pub(crate) struct Reader<'a> {
    /// The tenant's name in requests.
    pub(crate) name: &'a str,
    pub(crate) is_default: bool,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(tenant: &'a TenantId, file: &'a TenantsFile) -> Reader<'a> {
        Reader { name: file.name(tenant), is_default: tenant.is_anonymous() }
    }

    /// The tenants of the file that can send queries.
    pub(crate) fn all(file: &'a TenantsFile) -> impl Iterator<Item = Reader<'a>> {
        let default = file.default_tenant.as_ref().map_or(TenantId::ANONYMOUS, TenantId::as_str);
        let named = file.tenants.keys().filter(|id| file.enabled && !id.is_anonymous());
        named.map(|id| Reader::new(id, file)).chain([Reader { name: default, is_default: true }])
    }

    /// Each source has at most one reader.
    pub(crate) fn reads(self, bucket: &ForeignBucket, source: &str) -> bool {
        match entry_of(bucket, source) {
            Some(entry) => self.is_named_by(entry),
            None if bucket.by_name => self.name == source,
            None => self.is_default && is_undivided(bucket),
        }
    }

    /// Whether the tenant reads a source of the bucket, or would if that had blocks.
    pub(crate) fn reads_any(self, bucket: &ForeignBucket) -> bool {
        self.reads(bucket, self.name) || bucket.tenants.iter().any(|entry| self.is_named_by(entry))
    }

    fn is_named_by(self, entry: &ForeignTenant) -> bool {
        entry.reader.as_ref().map_or(self.is_default, |reader| reader.as_str() == self.name)
    }
}

pub(crate) fn entry_of<'a>(bucket: &'a ForeignBucket, source: &str) -> Option<&'a ForeignTenant> {
    bucket.tenants.iter().find(|entry| entry.source == source)
}

/// Whether all blocks belong to the default tenant, with `tenant_id` as an ordinary label.
pub(crate) fn is_undivided(bucket: &ForeignBucket) -> bool {
    bucket.tenants.is_empty() && !bucket.by_name
}

/// The tenants that lack their source, and the sources whose reader does not exist. `has_source` knows the bucket's
/// sources.
pub(crate) fn unmapped(bucket: &ForeignBucket, file: &TenantsFile, has_source: impl Fn(&str) -> bool) -> Vec<Problem> {
    let problem = |source: &str, description: String, advice: &'static str| {
        let subject = format!("{}/{source}", bucket.name);
        Problem::warning(ProblemName::ForeignSourceUnmapped, &subject, description, advice)
    };
    let mut problems = Vec::new();
    for reader in Reader::all(file).filter(|_| file.enabled) {
        let name = reader.name;
        let is_assigned = entry_of(bucket, name).is_some_and(|entry| entry.reader.is_some());
        if !is_assigned && !reader.reads(bucket, name) && has_source(name) {
            let description = format!(
                "The foreign bucket {} has a source {name:?}, which the tenant {name:?} does not read.",
                bucket.name
            );
            let advice = "Set `by_name: true`, or give the source an entry with `tenant`, in \
                          --objstore.foreign-config-file. Then restart.";
            problems.push(problem(name, description, advice));
        }
    }
    for entry in bucket.tenants.iter().filter(|_| file.pause.is_none()) {
        if let Some(name) = entry.reader.as_ref().filter(|_| !Reader::all(file).any(|reader| reader.is_named_by(entry)))
        {
            let description = format!(
                "The source {:?} of the foreign bucket {} is for the tenant {:?}, which does not exist.",
                entry.source,
                bucket.name,
                name.as_str()
            );
            let advice = "List the tenant in --tenants.file, or correct --objstore.foreign-config-file and restart.";
            problems.push(problem(&entry.source, description, advice));
        }
    }
    problems
}
