//! The client of Mimir's API for the upload of blocks.

use std::fs;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use block::{BlockFile, BlockMeta, Format, ThanosFile, ThanosMeta, WriteError};
use bytes::Bytes;
use httpclient::{FetchError, HeaderMap, HeaderName, HeaderValue, Method};
use model::{DurationMs, TimestampMs};
use serde_json::Value;
use ulid::Ulid;

use crate::connection::shown;
use crate::{Connection, Error, ScratchFolder, TransferProgress};

/// Seconds before an upload begins again, after the server was busy or has restarted.
const RETRY_PAUSES: [u64; 6] = [1, 2, 4, 8, 15, 30];
/// The pause between two polls of a block that is being verified doubles from `POLL_MIN` to `POLL_MAX`.
const POLL_MIN: Duration = Duration::from_millis(2);
const POLL_MAX: Duration = Duration::from_secs(1);
const RESPONSE_BYTES_MAX: usize = 4 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Uploaded {
    Stored,
    /// The tenant has a block with this name, or all of its sources.
    Held,
}

/// A server's retention and format limits for a tenant's blocks. `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UploadLimits {
    pub retention: Option<DurationMs>,
    /// Shortest retention of any series. Without `retention_by_series`, it equals `retention`.
    pub retention_min: Option<DurationMs>,
    /// Size limit for the blocks of all tenants together.
    pub retention_bytes: Option<u64>,
    /// The newest format that the server accepts.
    pub format_max: Format,
    /// How long all queriers take to learn of a block that one of them has read.
    pub spreads_within: Duration,
}

/// The data loss through retention that uploads accept. Without this consent, a server rejects uploads that would cause
/// the loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcceptedLoss {
    /// The uploaded block is older than the retention.
    Age,
    /// Like `Age`, or the retention's size limit removes other blocks to free space for the upload.
    Any,
}

impl Connection {
    /// Sets the accepted loss for all later uploads.
    pub fn accept_loss(&mut self, loss: AcceptedLoss) {
        let value = match loss {
            AcceptedLoss::Age => "age",
            AcceptedLoss::Any => "any",
        };
        self.set_header(HeaderName::from_static("x-narthex-accept-retention"), HeaderValue::from_static(value));
    }
}

/// Requests the server's limits, without retries. This also shows whether the URL, the token and the tenant are valid
/// for uploads.
pub fn upload_limits(connection: &Connection) -> Result<UploadLimits, Error> {
    let limits = get(connection, "/api/v1/upload/limits", "block_bytes_max")?;
    // A later version accepts all formats that this one knows.
    let version_max = limits["block_version_max"].as_u64().unwrap_or(1);
    let format_max = Format::ALL.into_iter().rfind(|format| u64::from(format.version()) <= version_max);
    Ok(UploadLimits {
        retention: limits["retention_ms"].as_i64().map(DurationMs),
        retention_min: limits["retention_min_ms"].as_i64().or(limits["retention_ms"].as_i64()).map(DurationMs),
        retention_bytes: limits["retention_bytes"].as_u64(),
        format_max: format_max.unwrap_or_default(),
        spreads_within: limits["spreads_within_ms"]
            .as_u64()
            .map_or(storage::BLOCK_LIST_SHARED_FOR, Duration::from_millis),
    })
}

/// The selectors of `retention_by_series` with their retention, and last an empty one for all other series.
pub fn series_retentions(connection: &Connection) -> Result<Vec<(String, Option<DurationMs>)>, Error> {
    let limits = get(connection, "/api/v1/upload/limits", "block_bytes_max")?;
    let read =
        |entry: &Value| Some((entry["match"].as_str()?.to_owned(), entry["retention_ms"].as_i64().map(DurationMs)));
    Ok(limits["retention_by_series"].as_array().into_iter().flatten().filter_map(read).collect())
}

/// Whether the tenant has a block with this name, or one that was merged from it.
pub fn is_uploaded(connection: &Connection, name: Ulid, progress: &TransferProgress) -> Result<bool, Error> {
    with_retries(progress, || match check(connection, name) {
        Err(Error::Rejected { status: 404, .. }) => Ok(false),
        state => Ok(state?["result"] == "complete"),
    })
}

/// Sends the files in `folder` as the block `meta`, and waits until the server has checked and stored it. Deletions
/// after `as_of` apply to the block; `None` is now. A Parquet block is converted for a server that does not take its version.
///
/// `progress` only reports retries.
pub fn upload(
    connection: &Connection,
    folder: &Path,
    meta: &BlockMeta,
    as_of: Option<TimestampMs>,
    progress: &TransferProgress,
) -> Result<Uploaded, Error> {
    let format_max = if meta.format().is_parquet() {
        with_retries(progress, || upload_limits(connection))?.format_max
    } else {
        Format::Prometheus
    };
    if meta.format() <= format_max {
        return send(connection, folder, meta, as_of, progress);
    }
    let temporary = std::env::temp_dir();
    let scratch = ScratchFolder::new(&temporary).map_err(Error::file("create a folder in", &temporary))?;
    match compaction::write_in_format(folder, meta, scratch.path(), format_max)? {
        Some(meta) => send(connection, &scratch.path().join(meta.ulid.to_string()), &meta, as_of, progress),
        None => Ok(Uploaded::Held),
    }
}

fn send(
    connection: &Connection,
    folder: &Path,
    meta: &BlockMeta,
    as_of: Option<TimestampMs>,
    progress: &TransferProgress,
) -> Result<Uploaded, Error> {
    let name = meta.ulid;
    let files = files(folder)?;
    let thanos = ThanosMeta { files: files.clone(), ..meta.thanos.clone().unwrap_or_default() };
    let meta = serde_json::to_vec(&BlockMeta { thanos: Some(thanos), ..meta.clone() }).map_err(WriteError::Meta)?;
    let start = as_of.map_or_else(|| "start".to_owned(), |as_of| format!("start?as_of={}", as_of.0));
    let post = |step: &str, body: Bytes| {
        let path = format!("/api/v1/upload/block/{name}/{step}");
        match connection.send(Method::POST, &path, HeaderMap::new(), body) {
            Err(Error::Rejected { status: 400 | 413 | 422, text, .. }) => Err(Error::BlockRejected { name, text }),
            sent => sent?.read(RESPONSE_BYTES_MAX).map(drop),
        }
    };
    let mut if_held = Uploaded::Held;
    with_retries(progress, || {
        match post(&start, meta.clone().into()) {
            Err(Error::Rejected { status: 409, .. }) => return Ok(if_held),
            started => started?,
        }
        for file in &files {
            let path = folder.join(&file.rel_path);
            let body = disk::map_finished(&path).map_err(Error::file("read", &path))?;
            post(&format!("files?path={}", file.rel_path), body)?;
        }
        // From here on, the server may store the block although its response is lost.
        if_held = Uploaded::Stored;
        post("finish", Bytes::new())?;
        until_stored(connection, name).map(|()| Uploaded::Stored)
    })
}

fn files(folder: &Path) -> Result<Vec<ThanosFile>, Error> {
    let mut paths = vec!["index".to_owned()];
    let chunks = folder.join("chunks");
    for entry in fs::read_dir(&chunks).map_err(Error::file("read", &chunks))? {
        let name = entry.map_err(Error::file("read", &chunks))?.file_name();
        let name = name.to_string_lossy();
        let path = format!("chunks/{name}");
        // Other files are leftovers.
        if name.parse::<u32>().is_ok() || BlockFile::pages(&path).is_some() {
            paths.push(path);
        }
    }
    if folder.join("tombstones").exists() {
        paths.push("tombstones".to_owned());
    }
    paths.sort_unstable();
    let with_size = |rel_path: String| {
        let path = folder.join(&rel_path);
        Ok(ThanosFile { rel_path, size_bytes: fs::metadata(&path).map_err(Error::file("read", &path))?.len() })
    };
    paths.into_iter().map(with_size).collect()
}

/// Polls until the block is stored. There is no timeout here, because the server limits the time of its check.
fn until_stored(connection: &Connection, name: Ulid) -> Result<(), Error> {
    let mut pause = POLL_MIN;
    loop {
        sleep(pause);
        pause = POLL_MAX.min(pause * 2);
        let state = check(connection, name)?;
        let rejected = |status, text| Error::Rejected { url: connection.name(), status, text };
        match state["result"].as_str() {
            Some("complete") => return Ok(()),
            Some("validating") => {}
            Some("failed") => {
                let text = shown(state["error"].as_str().unwrap_or_default().as_bytes());
                return Err(match state["status"].as_u64().and_then(|status| u16::try_from(status).ok()) {
                    Some(status @ 500..) => rejected(status, text),
                    _ => Error::BlockRejected { name, text },
                });
            }
            _ => return Err(rejected(429, "another client uploads the same block".to_owned())),
        }
    }
}

fn check(connection: &Connection, name: Ulid) -> Result<Value, Error> {
    get(connection, &format!("/api/v1/upload/block/{name}/check"), "result")
}

/// A JSON object that has `key`.
fn get(connection: &Connection, path: &str, key: &str) -> Result<Value, Error> {
    let response = serde_json::from_slice::<Value>(&connection.get(path)?.read(RESPONSE_BYTES_MAX)?).ok();
    response.filter(|response| response.get(key).is_some()).ok_or_else(|| Error::NoUploads { url: connection.name() })
}

/// Repeats `attempt` for a minute while the server is busy or cannot be reached.
pub fn with_retries<T>(progress: &TransferProgress, mut attempt: impl FnMut() -> Result<T, Error>) -> Result<T, Error> {
    for seconds in RETRY_PAUSES {
        match attempt() {
            Err(error) if is_transient(&error) => progress.print_line(&format!("{error}; trying again in {seconds} s")),
            result => return result,
        }
        sleep(Duration::from_secs(seconds));
    }
    attempt()
}

fn is_transient(error: &Error) -> bool {
    match error {
        Error::Send(FetchError::Send { .. })
        | Error::Body { .. }
        | Error::Rejected { status: 408 | 429 | 502..=504, .. } => true,
        // A server that restarts forgets its unfinished uploads.
        Error::Rejected { status: 404, url, .. } => !url.ends_with("/start"),
        _ => false,
    }
}
