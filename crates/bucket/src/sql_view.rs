//! A view for DuckDB over the Parquet files that the queries of a tenant read.
//!
//! The view lists its files. A pattern would mix tenants, and count samples twice while merged blocks wait for their
//! deletion.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use block::{BlockFile, BlockMeta, PageKind, ReadError};
use config::object_store::{BucketBackend as Kind, S3Config};
use futures::{StreamExt, TryStreamExt};
use model::{TenantId, TimestampMs, date};
use object_store::prefix::PrefixStore;
use ulid::Ulid;

use crate::open::read_config;
use crate::prefix::spelling;
use crate::{Bucket, Error, ListedDeletions, OpenError, belongs, is_downsampled, s3, superseded};

/// Characters that make a path a pattern for DuckDB.
const WILDCARDS: [char; 3] = ['*', '?', '['];

#[derive(Debug)]
pub struct SqlView {
    /// Creates the view `samples`.
    pub sql: String,
    /// Warnings about how the view's rows differ from query results.
    pub warnings: Vec<String>,
    /// The statement that DuckDB must run first, with dots in place of the credentials. Only for an object store.
    pub secret: Option<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum SqlViewError {
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Bucket(#[from] Error),
    #[error("read the meta.json of block {0}")]
    Meta(Ulid, #[source] ReadError),
    #[error("DuckDB cannot name the files in {0:?}: rename it, or mount it under a simpler path")]
    Path(PathBuf),
    #[error(
        "none of the {blocks} blocks of the tenant {tenant} has Parquet files; see --compactor.format and --tenant"
    )]
    NoFiles { tenant: TenantId, blocks: usize },
}

/// Where DuckDB finds the blocks.
struct Location {
    /// The bucket's path or URL, without a trailing slash.
    root: String,
    secret: Option<String>,
}

impl SqlView {
    /// `place` is the folder of a bucket, or a file that describes one. `variable` reads the environment. Writes nothing.
    pub async fn collect(
        place: &Path,
        tenant: &TenantId,
        now: TimestampMs,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<SqlView, SqlViewError> {
        let (bucket, location) = open(place, variable).await?;
        let metas = blocks_to_read(&bucket, tenant).await?;
        let (parquet, others): (Vec<_>, Vec<_>) = metas.iter().partition(|meta| meta.format().is_parquet());
        let no_files = || SqlViewError::NoFiles { tenant: tenant.clone(), blocks: metas.len() };
        let sql = statement(&location.root, &parquet).ok_or_else(no_files)?;

        let mut warnings = Vec::new();
        let mut warn = |what: &str, blocks: Vec<&BlockMeta>| warnings.extend(warning(what, &blocks));
        warn("the view lacks blocks in Prometheus' format", others);
        let has_chunks = |meta: &&BlockMeta| meta.size_of(BlockFile::Segment(1)).is_some();
        warn(
            "the view lacks native histograms and samples with start timestamps",
            parquet.iter().copied().filter(has_chunks).collect(),
        );
        let deletions = ListedDeletions::read(&bucket).await?;
        let has_deleted = |meta: &&BlockMeta| meta.stats.num_tombstones > 0 || !deletions.for_block(meta).is_empty();
        warn("the view may show deleted samples", parquet.iter().copied().filter(has_deleted).collect());
        let is_unknown = |meta: &&BlockMeta| !deletions.is_current(meta, now);
        warn(
            "the bucket does not list the deletions in force, so the view may show samples that were just deleted",
            parquet.iter().copied().filter(is_unknown).collect(),
        );
        Ok(SqlView { sql, warnings, secret: location.secret })
    }
}

async fn open(place: &Path, variable: &dyn Fn(&str) -> Option<String>) -> Result<(Bucket, Location), SqlViewError> {
    if place.is_dir() {
        return open_folder(place);
    }
    let mut config = read_config(place)?;
    let (root, secret) = match &config.bucket {
        Kind::Filesystem { directory } => return open_folder(&Path::new(directory).join(&config.prefix)),
        Kind::S3(store) => (format!("s3://{}", store.bucket), s3_secret(store)),
        Kind::Gcs(store) => (format!("gs://{}", store.bucket), "type gcs, key_id '...', secret '...'".to_owned()),
        Kind::Azure(store) => (format!("az://{}", store.container), "type azure, connection_string '...'".to_owned()),
    };
    let written = std::mem::take(&mut config.prefix);
    let objects = Bucket::from_config(place, &config, variable)?.objects().clone();
    let chosen = spelling(&objects, &written).await;
    let prefix = chosen.map_err(|source| Error::Store { action: "list", key: written, source })?;
    let root = format!("{root}/{prefix}").trim_end_matches('/').to_owned();
    // DuckDB cannot escape these characters in a URL.
    if root.contains(WILDCARDS) || root.contains('\\') {
        return Err(SqlViewError::Path(root.into()));
    }
    let secret = Some(format!("create secret ({secret});"));
    Ok((Bucket::from_store(Arc::new(PrefixStore::new(objects, prefix))), Location { root, secret }))
}

fn open_folder(folder: &Path) -> Result<(Bucket, Location), SqlViewError> {
    let folder = folder.canonicalize().map_err(|e| OpenError::Read(folder.to_owned(), e))?;
    // DuckDB takes a backslash for the end of a folder's name.
    let path = folder.to_str().filter(|path| !path.contains('\\')).ok_or_else(|| SqlViewError::Path(folder.clone()))?;
    let escaped = |c: char| if WILDCARDS.contains(&c) { format!("[{c}]") } else { c.to_string() };
    let root = path.trim_end_matches('/').chars().map(escaped).collect();
    Ok((Bucket::local(&folder)?, Location { root, secret: None }))
}

fn s3_secret(store: &S3Config) -> String {
    format!(
        "type s3, key_id '...', secret '...', endpoint {}, region {}, url_style '{}', use_ssl {}",
        quoted(&store.endpoint),
        quoted(s3::region(store)),
        if s3::is_virtual_hosted(store) { "vhost" } else { "path" },
        !store.insecure
    )
}

/// The blocks of the view, the oldest first. Blocks that are marked for deletion would soon break the view.
async fn blocks_to_read(bucket: &Bucket, tenant: &TenantId) -> Result<Vec<BlockMeta>, SqlViewError> {
    let (listed, _) = bucket.survey().await?;
    let kept = listed.into_iter().filter(|block| !block.marked_for_deletion);
    let read = |ulid| async move { bucket.meta(ulid).await.map_err(|e| SqlViewError::Meta(ulid, e)) };
    let reads = futures::stream::iter(kept).map(|block| read(block.ulid)).buffer_unordered(bucket.meta_reads_max());
    let is_wanted = |meta: &BlockMeta| belongs(meta, tenant) && !is_downsampled(meta);
    let wanted = reads.try_filter_map(|meta| futures::future::ok(meta.filter(is_wanted)));
    let mut metas: Vec<BlockMeta> = wanted.try_collect().await?;
    let superseded = superseded(&metas, &metas);
    metas.retain(|meta| !superseded.contains_key(&meta.ulid));
    metas.sort_by_key(|meta| (meta.min_time, meta.ulid));
    Ok(metas)
}

/// `None` if no block has a file of values.
fn statement(root: &str, blocks: &[&BlockMeta]) -> Option<String> {
    let times = read_parquet(root, blocks, PageKind::Times)?;
    let values = [(PageKind::Integers, "unnest(v.i) / pow(10::double, v.scale)"), (PageKind::Floats, "unnest(v.f)")];
    let select = |(kind, value)| {
        let files = read_parquet(root, blocks, kind)?;
        Some(format!(
            "select v.name, v.labels, unnest(t.t) as time, {value} as value\nfrom {files} v\njoin {times} t\n\
             on v.times = t.times and parse_dirpath(v.filename) = parse_dirpath(t.filename)"
        ))
    };
    let selects = values.into_iter().filter_map(select).reduce(|first, next| format!("{first}\nunion all\n{next}"))?;
    // A staleness marker is a NULL.
    Some(format!("create or replace view samples as from (\n{selects}\n) where value is not null;\n"))
}

fn read_parquet(root: &str, blocks: &[&BlockMeta], kind: PageKind) -> Option<String> {
    let mut paths = Vec::new();
    for meta in blocks {
        for file in meta.thanos.iter().flat_map(|thanos| &thanos.files) {
            if BlockFile::pages(&file.rel_path).is_some_and(|(found, _)| found == kind) {
                paths.push(quoted(&format!("{root}/{}/{}", meta.ulid, file.rel_path)));
            }
        }
    }
    // Otherwise a folder such as `name=x` would replace a column.
    let options = "filename = true, hive_partitioning = false";
    (!paths.is_empty()).then(|| format!("read_parquet([\n  {}\n], {options})", paths.join(",\n  ")))
}

fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

fn warning(what: &str, blocks: &[&BlockMeta]) -> Option<String> {
    let from = date::format(TimestampMs(blocks.iter().map(|meta| meta.min_time).min()?));
    let to = date::format(TimestampMs(blocks.iter().map(|meta| meta.max_time).max()?));
    Some(format!("{what}: {} blocks from {from} to {to}", blocks.len()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{ClusterState, StoredDeletion};

    const INTEGERS: [&str; 2] = ["chunks/integers-000001.parquet", "chunks/times-000001.parquet"];

    /// A block with these files. Without Parquet files it has Prometheus' format.
    fn put(folder: &Path, name: u128, tenant: &str, sources: &[u128], files: &[&str]) {
        let ulid = Ulid(name).to_string();
        let sources: Vec<String> = sources.iter().map(|source| Ulid(*source).to_string()).collect();
        let version = if files.iter().any(|file| file.ends_with(".parquet")) { 2 } else { 1 };
        let files: Vec<_> = files.iter().map(|path| json!({ "rel_path": path, "size_bytes": 1 })).collect();
        let thanos = json!({
            "labels": { "tenant_id": tenant }, "source": "narthex", "files": files,
            "extensions": crate::merged_by("c", &[1], &[]),
        });
        let meta = json!({
            "ulid": ulid, "minTime": 0, "maxTime": 1000, "version": version, "digest": "0".repeat(32),
            "compaction": { "sources": sources }, "thanos": thanos,
        });
        std::fs::create_dir_all(folder.join(&ulid)).unwrap();
        std::fs::write(folder.join(ulid).join("meta.json"), meta.to_string()).unwrap();
    }

    async fn view(place: &Path, tenant: &str) -> Result<SqlView, SqlViewError> {
        SqlView::collect(place, &TenantId::new(tenant).unwrap(), TimestampMs(0), &|_| None).await
    }

    #[tokio::test]
    async fn the_view_has_the_blocks_that_queries_of_its_tenant_read_and_names_what_it_lacks() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        put(folder, 1, "a", &[], &INTEGERS);
        put(folder, 2, "a", &[1, 9], &[INTEGERS[0], INTEGERS[1], "chunks/000001"]);
        put(folder, 3, "b", &[], &INTEGERS);
        put(folder, 4, "a", &[], &INTEGERS);
        put(folder, 5, "a", &[], &["chunks/000001"]);
        let bucket = Bucket::local(folder).unwrap();
        bucket.mark_for_deletion(Ulid(4), String::new(), 0).await.unwrap();
        let found = view(folder, "a").await.unwrap();
        let named: Vec<u128> = (1..=5).filter(|name| found.sql.contains(&Ulid(*name).to_string())).collect();
        assert_eq!((named, found.sql.contains("unnest(v.f)"), found.secret), (vec![2], false, None));

        let check = async |tenant, expected: &[&str]| {
            let warnings = view(folder, tenant).await.unwrap().warnings;
            let are_same = warnings.iter().zip(expected).all(|(warning, words)| warning.contains(words));
            assert!(are_same && warnings.len() == expected.len(), "{warnings:?}");
        };
        check("a", &["Prometheus' format: 1 blocks from 1970-", "native histograms", "does not list the deletions"])
            .await;
        let deletion = |id: u64, tenant: &str| StoredDeletion {
            id: format!("{id:016x}"),
            tenant: tenant.to_owned(),
            selector: "m".to_owned(),
            mint: 0,
            maxt: 10,
            requested: None,
        };
        let deletions = vec![deletion(1, "b"), deletion(2, "a")];
        bucket
            .set_state(&ClusterState { cluster: "c".to_owned(), deletions, ..ClusterState::default() })
            .await
            .unwrap();
        check("a", &["Prometheus' format", "native histograms", "may show deleted samples"]).await;
        check("b", &[]).await;
        // Another cluster that began after the last write of the owner, and one that runs beside it.
        for (since, expected) in [(1, &["may show deleted samples"][..]), (-1, &[][..])] {
            let deletions = vec![deletion(3, "b")];
            let other = ClusterState { cluster: "d".to_owned(), since, deletions, ..ClusterState::default() };
            bucket.set_state(&other).await.unwrap();
            check("b", expected).await;
        }
        let later = TimestampMs(0) + ClusterState::FRESH_FOR;
        let stale = SqlView::collect(folder, &TenantId::new("b").unwrap(), later, &|_| None).await.unwrap().warnings;
        assert!(stale.len() == 1 && stale[0].contains("does not list the deletions"), "{stale:?}");
        assert!(matches!(view(folder, "c").await, Err(SqlViewError::NoFiles { blocks: 0, .. })));
    }

    #[tokio::test]
    async fn quotes_and_wildcards_of_a_folder_are_escaped_and_no_folder_is_created() {
        let parent = tempfile::tempdir().unwrap();
        let folder = parent.path().join("it's [a]*?");
        put(&folder, 1, "a", &[], &INTEGERS);
        let sql = view(&folder, "a").await.unwrap().sql;
        assert!(sql.contains(&format!("/it''s [[]a][*][?]/{}/chunks/times-000001.parquet'", Ulid(1))), "{sql}");

        let file = parent.path().join("bucket.yml");
        let absent = parent.path().join("absent");
        std::fs::write(&file, format!("{{type: FILESYSTEM, config: {{directory: {}}}}}", json!(absent))).unwrap();
        assert!(matches!(view(&file, "a").await, Err(SqlViewError::Open(_))) && !absent.exists());
    }

    #[tokio::test]
    async fn a_bucket_of_s3_is_named_by_its_url_and_without_its_credentials() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let locate = async |prefix: &str| {
            let config = "{bucket: b, endpoint: '127.0.0.1:1', insecure: true, access_key: fake, secret_key: hidden}";
            std::fs::write(&file, format!("{{type: S3, config: {config}, prefix: '{prefix}'}}")).unwrap();
            open(file.path(), &|_| None).await.map(|(_, location)| location)
        };
        assert_eq!(locate("").await.unwrap().root, "s3://b");
        let location = locate("x/y").await.unwrap();
        let secret = "create secret (type s3, key_id '...', secret '...', endpoint '127.0.0.1:1', region 'us-east-1', \
                      url_style 'path', use_ssl false);";
        assert_eq!((location.root.as_str(), location.secret.as_deref()), ("s3://b/x/y", Some(secret)));
    }

    #[tokio::test]
    async fn the_view_names_the_prefix_under_which_the_blocks_are_stored() {
        let folder = tempfile::tempdir().unwrap();
        put(folder.path(), 1, "a", &[], &INTEGERS);
        let meta = std::fs::read(folder.path().join(format!("{}/meta.json", Ulid(1)))).unwrap();
        let file = folder.path().join("bucket.yml");
        for (written, stored) in [("", ""), ("ü", "ü/"), ("ü", "%C3%BC/")] {
            let s3 = s3mock::MockS3::start().unwrap();
            s3.put(&format!("{stored}{}/meta.json", Ulid(1)), meta.clone());
            std::fs::write(&file, format!("{}\nprefix: '{written}'\n", s3.config(""))).unwrap();
            let sql = view(&file, "a").await.unwrap().sql;
            assert!(sql.contains(&format!("/{stored}{}/chunks/", Ulid(1))), "{sql}");

            std::fs::write(&file, format!("{}\nprefix: 'x?y'\n", s3.config(""))).unwrap();
            assert!(matches!(view(&file, "a").await, Err(SqlViewError::Path(_))));
        }
    }
}
