//! The `prefix` of a bucket. Versions up to 0.4 escaped characters such as `ü` and `~` in it, so their objects have
//! other keys than the file says.

use std::fmt;
use std::sync::Arc;

use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use object_store::path::Path as Key;
use object_store::prefix::PrefixStore;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, PutMultipartOptions,
    PutOptions, PutPayload, PutResult, Result,
};
use tokio::sync::OnceCell;
use tracing::warn;

/// The prefix that all clients of a bucket use. The first request chooses it.
pub(crate) type ChosenPrefix = Arc<OnceCell<Key>>;

type Prefixed = PrefixStore<Arc<dyn ObjectStore>>;

/// A store below one of two spellings of its prefix.
#[derive(Clone, Debug)]
struct EitherPrefix {
    inner: Arc<dyn ObjectStore>,
    written: Key,
    escaped: Key,
    chosen: ChosenPrefix,
}

/// The objects of `inner` below `prefix`. Sends no request yet.
pub(crate) fn below(inner: Arc<dyn ObjectStore>, prefix: &str, chosen: &ChosenPrefix) -> Arc<dyn ObjectStore> {
    if prefix.is_empty() {
        return inner;
    }
    match EitherPrefix::new(&inner, prefix, chosen) {
        Some(either) => Arc::new(either),
        None => Arc::new(PrefixStore::new(inner, prefix)),
    }
}

/// The spelling of `prefix` that [`below`] uses.
pub(crate) async fn spelling(inner: &Arc<dyn ObjectStore>, prefix: &str) -> Result<Key> {
    match EitherPrefix::new(inner, prefix, &ChosenPrefix::default()) {
        Some(either) => either.choose().await,
        None => Ok(Key::from(prefix)),
    }
}

impl EitherPrefix {
    /// `None` if only the escaped spelling exists. The library cannot send `a//b`, `..` or control characters as they are.
    fn new(inner: &Arc<dyn ObjectStore>, prefix: &str, chosen: &ChosenPrefix) -> Option<EitherPrefix> {
        let escaped = Key::from(prefix);
        let written = Key::parse(prefix).ok().filter(|written| *written != escaped)?;
        Some(EitherPrefix { inner: inner.clone(), written, escaped, chosen: chosen.clone() })
    }

    async fn store(&self) -> Result<Prefixed> {
        let prefix = self.chosen.get_or_try_init(|| self.choose()).await?;
        Ok(PrefixStore::new(self.inner.clone(), prefix.clone()))
    }

    /// Chooses the escaped prefix if it has objects, unless a server uses the prefix as written.
    async fn choose(&self) -> Result<Key> {
        let closed: Key = self.written.parts().chain(["closed".into()]).collect();
        // Credentials may be valid for only one of the two prefixes. Any other error leaves the choice to the next
        // request.
        let denial = match self.has_objects(&closed).await {
            Ok(true) => return Ok(self.written.clone()),
            Ok(false) => None,
            Err(error) if is_denied(&error) => Some(error),
            Err(error) => return Err(error),
        };
        match self.has_objects(&self.escaped).await {
            Ok(true) => {
                warn!(prefix = %self.escaped, "using the escaped prefix, under which an earlier version stored objects");
                Ok(self.escaped.clone())
            }
            Err(error) if !is_denied(&error) => Err(error),
            Ok(false) | Err(_) => denial.map_or_else(|| Ok(self.written.clone()), Err),
        }
    }

    async fn has_objects(&self, prefix: &Key) -> Result<bool> {
        Ok(self.inner.list(Some(prefix)).try_next().await?.is_some())
    }

    fn stream<T: 'static>(
        &self,
        open: impl FnOnce(Prefixed) -> BoxStream<'static, Result<T>> + Send + 'static,
    ) -> BoxStream<'static, Result<T>> {
        let either = self.clone();
        stream::once(async move { either.store().await.map(open) }).try_flatten().boxed()
    }
}

/// For listings, the library has the status only in the text of its error.
fn is_denied(error: &object_store::Error) -> bool {
    matches!(error, object_store::Error::PermissionDenied { .. }) || error.to_string().contains("403 Forbidden")
}

impl fmt::Display for EitherPrefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.inner, self.written)
    }
}

#[async_trait::async_trait]
impl ObjectStore for EitherPrefix {
    async fn put_opts(&self, key: &Key, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.store().await?.put_opts(key, payload, options).await
    }

    async fn put_multipart_opts(&self, key: &Key, options: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        self.store().await?.put_multipart_opts(key, options).await
    }

    async fn get_opts(&self, key: &Key, options: GetOptions) -> Result<GetResult> {
        self.store().await?.get_opts(key, options).await
    }

    fn delete_stream(&self, keys: BoxStream<'static, Result<Key>>) -> BoxStream<'static, Result<Key>> {
        self.stream(move |store| store.delete_stream(keys))
    }

    fn list(&self, prefix: Option<&Key>) -> BoxStream<'static, Result<ObjectMeta>> {
        let prefix = prefix.cloned();
        self.stream(move |store| store.list(prefix.as_ref()))
    }

    fn list_with_offset(&self, prefix: Option<&Key>, offset: &Key) -> BoxStream<'static, Result<ObjectMeta>> {
        let prefix = prefix.cloned();
        let offset = offset.clone();
        self.stream(move |store| store.list_with_offset(prefix.as_ref(), &offset))
    }

    async fn list_with_delimiter(&self, prefix: Option<&Key>) -> Result<ListResult> {
        self.store().await?.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Key, to: &Key, options: CopyOptions) -> Result<()> {
        self.store().await?.copy_opts(from, to, options).await
    }
}

#[cfg(test)]
mod tests {
    use s3mock::{MockS3, Trouble};

    use crate::{BackupFile, Bucket};

    #[tokio::test]
    async fn a_prefix_is_used_as_written_unless_an_earlier_version_has_escaped_it() {
        // The stored keys, the number of denied requests, whether the first write works, and the prefix.
        let cases: [(&[&str], usize, bool, &str); 5] = [
            (&[], 0, true, "ü~"),
            (&["%C3%BC%7E/a", "ü~/of-thanos"], 0, true, "%C3%BC%7E"),
            (&["%C3%BC%7E/a", "ü~/closed/a"], 0, true, "ü~"),
            (&["%C3%BC%7E/a"], 1, true, "%C3%BC%7E"),
            (&["%C3%BC%7E/a"], 2, false, "%C3%BC%7E"),
        ];
        for (keys, times, works, expected) in cases {
            let s3 = MockS3::start().unwrap();
            for key in keys {
                s3.put(key, *b"x");
            }
            if times > 0 {
                s3.doom(Trouble::Denied, times, |_| true);
            }
            let bucket = Bucket::from_text("test", &format!("{}\nprefix: ü~\n", s3.config("")), &|_| None).unwrap();
            assert_eq!(bucket.set_backup_file(BackupFile::Run, &1).await.is_ok(), works, "{keys:?} {times}");
            bucket.set_backup_file(BackupFile::Run, &1).await.unwrap();
            assert!(s3.get(&format!("{expected}/run.json")).is_some(), "{:?}", s3.keys());
        }
    }
}
