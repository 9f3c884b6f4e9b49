//! The ledger on disk: a file per connection with a record per request. A record has a fixed length and a checksum, and
//! is synced before the next request is sent. A torn last record is ignored; corruption before it is an error.
//!
//! ```text
//! record  := kind:u8  zero:u8  status:u16  attempts:u32  request:u64  at_ms:i64  crc32c:u32    (little endian)
//! ```

use std::fs::File;
use std::io::{Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use canary::{RequestOutcome, WriteAccount, WritePlan, WriteRecord};

pub const PLAN_FILE: &str = "plan.json";
pub const RECORD_BYTES: usize = BODY_BYTES + 4;
const BODY_BYTES: usize = 24;

fn encode(record: &WriteRecord) -> [u8; RECORD_BYTES] {
    let (kind, status) = match record.outcome {
        RequestOutcome::Acked => (1, 0),
        RequestOutcome::Rejected(status) => (2, status),
        RequestOutcome::GivenUp => (3, 0),
        RequestOutcome::Finished => (4, 0),
    };
    let mut bytes = [0; RECORD_BYTES];
    bytes[0] = kind;
    bytes[2..4].copy_from_slice(&status.to_le_bytes());
    bytes[4..8].copy_from_slice(&record.attempts.to_le_bytes());
    bytes[8..16].copy_from_slice(&record.request.to_le_bytes());
    bytes[16..24].copy_from_slice(&record.at_ms.to_le_bytes());
    let crc = crc32c::crc32c(&bytes[..BODY_BYTES]);
    bytes[BODY_BYTES..].copy_from_slice(&crc.to_le_bytes());
    bytes
}

/// `None` if the checksum is wrong or the kind unknown.
fn decode(bytes: &[u8; RECORD_BYTES]) -> Option<WriteRecord> {
    let crc = u32::from_le_bytes(*bytes[BODY_BYTES..].first_chunk()?);
    if crc != crc32c::crc32c(&bytes[..BODY_BYTES]) {
        return None;
    }
    let outcome = match bytes[0] {
        1 => RequestOutcome::Acked,
        2 => RequestOutcome::Rejected(u16::from_le_bytes(*bytes[2..].first_chunk()?)),
        3 => RequestOutcome::GivenUp,
        4 => RequestOutcome::Finished,
        _ => return None,
    };
    Some(WriteRecord {
        outcome,
        attempts: u32::from_le_bytes(*bytes[4..].first_chunk()?),
        request: u64::from_le_bytes(*bytes[8..].first_chunk()?),
        at_ms: i64::from_le_bytes(*bytes[16..].first_chunk()?),
    })
}

/// Parses records and ignores a torn last one.
pub fn parse(bytes: &[u8]) -> Result<WriteAccount> {
    let mut account = WriteAccount::default();
    let count = bytes.len() / RECORD_BYTES;
    for (index, piece) in bytes.as_chunks::<RECORD_BYTES>().0.iter().enumerate() {
        let record = decode(piece);
        let Some(record) = record else {
            ensure!(index + 1 == count, "record {index} of {count} is damaged, and it is not the last");
            break;
        };
        let expected = account.requests.len() as u64;
        ensure!(record.request == expected, "record {index} is of request {}, not {expected}", record.request);
        account.finished = record.outcome == RequestOutcome::Finished;
        if !account.finished {
            account.requests.push(record);
        }
    }
    Ok(account)
}

/// Reads the file of a connection. Without a file, nothing was sent.
pub fn load_account(folder: &Path, connection: u64) -> Result<WriteAccount> {
    let file = file_of(folder, connection);
    match std::fs::read(&file) {
        Ok(bytes) => parse(&bytes).with_context(|| format!("{}", file.display())),
        // Files are created before the first request.
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            Ok(WriteAccount { finished: true, ..WriteAccount::default() })
        }
        Err(error) => Err(error).with_context(|| format!("read {}", file.display())),
    }
}

/// The accounts of all connections.
pub fn load_accounts(plan: &WritePlan, folder: &Path) -> Result<Vec<WriteAccount>> {
    (0..plan.connections).map(|connection| load_account(folder, connection)).collect()
}

pub fn load_plan(folder: &Path) -> Result<WritePlan> {
    let file = folder.join(PLAN_FILE);
    let bytes = std::fs::read(&file).with_context(|| format!("read {}", file.display()))?;
    let plan: WritePlan = serde_json::from_slice(&bytes).with_context(|| format!("{}", file.display()))?;
    plan.check().map_err(anyhow::Error::msg)?;
    Ok(plan)
}

pub fn file_of(folder: &Path, connection: u64) -> PathBuf {
    folder.join(format!("connection-{connection}.ledger"))
}

/// The number of records in a folder, by the sizes of its files. The ledger may be running.
pub fn count(folder: &Path) -> u64 {
    let Ok(entries) = std::fs::read_dir(folder) else { return 0 };
    let ledgers = entries.flatten().filter(|entry| entry.path().extension().is_some_and(|e| e == "ledger"));
    ledgers.map(|entry| entry.metadata().map_or(0, |metadata| metadata.len()) / RECORD_BYTES as u64).sum()
}

/// Appends records of one connection.
#[derive(Debug)]
pub struct Recorder {
    file: File,
    in_flight: bool,
}

impl Recorder {
    /// Opens the file of a connection, cuts off a torn record, and returns the others.
    pub fn open(folder: &Path, connection: u64) -> Result<(Recorder, WriteAccount)> {
        let path = file_of(folder, connection);
        let context = || format!("open {}", path.display());
        let existed = path.exists();
        let mut file =
            File::options().create(true).truncate(false).read(true).write(true).open(&path).with_context(context)?;
        let bytes = std::fs::read(&path).with_context(context)?;
        let mut account = parse(&bytes).with_context(context)?;
        let in_flight = existed && !account.finished;
        account.finished = false;
        // Also removes the record that says that the ledger has stopped.
        file.set_len((account.requests.len() * RECORD_BYTES) as u64).with_context(context)?;
        file.seek(SeekFrom::End(0)).with_context(context)?;
        file.sync_all().with_context(context)?;
        Ok((Recorder { file, in_flight }, account))
    }

    /// Whether a previous run may have sent the next request.
    pub fn in_flight(&self) -> bool {
        self.in_flight
    }

    /// Appends a record and syncs it.
    pub fn append(&mut self, record: &WriteRecord) -> Result<()> {
        self.file.write_all(&encode(record)).context("append to the ledger")?;
        self.file.sync_data().context("sync the ledger")
    }
}

/// Syncs a folder, so that new files in it survive a power loss.
pub fn sync_folder(folder: &Path) -> Result<()> {
    match File::open(folder).and_then(|folder| folder.sync_all()) {
        Ok(()) => Ok(()),
        Err(error) => bail!("sync {}: {error}", folder.display()),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn plan() -> WritePlan {
        let run = "test".to_string();
        WritePlan { run, seed: 7, connections: 2, series: 3, samples: 2, base_ms: 1_700_000_000_000, step_ms: 100 }
    }

    fn record(request: u64, outcome: RequestOutcome) -> WriteRecord {
        WriteRecord { outcome, attempts: 3, request, at_ms: 1_700_000_000_123 }
    }

    fn bytes(records: &[WriteRecord]) -> Vec<u8> {
        records.iter().flat_map(encode).collect()
    }

    fn some() -> Vec<WriteRecord> {
        vec![
            record(0, RequestOutcome::Acked),
            record(1, RequestOutcome::Rejected(422)),
            record(2, RequestOutcome::GivenUp),
        ]
    }

    #[test]
    fn records_survive_encoding_and_say_what_may_have_been_sent() {
        let account = parse(&bytes(&some())).unwrap();
        assert_eq!(account.requests, some());
        assert!(account.acked(0).is_some() && account.acked(1).is_none() && account.acked(9).is_none());
        assert!(account.may_be_sent(3) && !account.may_be_sent(4));
        let finished = [some(), vec![record(3, RequestOutcome::Finished)]].concat();
        let account = parse(&bytes(&finished)).unwrap();
        assert!(account.may_be_sent(2) && !account.may_be_sent(3));
    }

    #[test]
    fn a_torn_last_record_is_ignored() {
        let whole = bytes(&some());
        for length in 0..whole.len() {
            let account = parse(&whole[..length]).unwrap();
            assert_eq!(account.requests, some()[..length / RECORD_BYTES], "{length} bytes");
        }
        for at in whole.len() - RECORD_BYTES..whole.len() {
            let mut torn = whole.clone();
            torn[at] ^= 0x10;
            assert_eq!(parse(&torn).unwrap().requests, some()[..2], "byte {at}");
        }
    }

    #[test]
    fn damage_before_the_last_record_is_an_error() {
        let whole = bytes(&some());
        for at in 0..whole.len() - RECORD_BYTES {
            let mut corrupt = whole.clone();
            corrupt[at] ^= 0x10;
            assert!(parse(&corrupt).is_err(), "byte {at}");
        }
        let error = parse(&bytes(&[record(0, RequestOutcome::Acked), record(2, RequestOutcome::Acked)])).unwrap_err();
        assert_eq!(error.to_string(), "record 1 is of request 2, not 1");
    }

    #[test]
    fn a_ledger_continues_after_its_last_complete_record() {
        let folder = tempfile::tempdir().unwrap();
        let (mut recorder, account) = Recorder::open(folder.path(), 5).unwrap();
        assert_eq!(account, WriteAccount::default());
        some().iter().for_each(|record| recorder.append(record).unwrap());
        recorder.append(&record(3, RequestOutcome::Finished)).unwrap();
        assert!(load_account(folder.path(), 5).unwrap().finished);

        let (mut recorder, account) = Recorder::open(folder.path(), 5).unwrap();
        assert_eq!((account.requests.len(), account.finished), (3, false));
        recorder.append(&record(3, RequestOutcome::Acked)).unwrap();
        let mut torn = std::fs::read(file_of(folder.path(), 5)).unwrap();
        torn.extend([1, 2, 3]);
        std::fs::write(file_of(folder.path(), 5), &torn).unwrap();

        let (_, account) = Recorder::open(folder.path(), 5).unwrap();
        assert_eq!(account.requests.len(), 4);
        assert_eq!(count(folder.path()), 4);
        assert_eq!(std::fs::metadata(file_of(folder.path(), 5)).unwrap().len(), 4 * RECORD_BYTES as u64);
    }
}
