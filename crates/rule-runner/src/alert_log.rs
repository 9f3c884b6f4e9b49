//! Stores the state of alerts in a WAL of their own, so that `for` continues after a restart.
//!
//! The payloads of the records in the `wal::Writer` start with one of the types below. From time to time, the complete
//! state is written and earlier records are deleted. A thread owns the alert WAL. Changes that arrive during a sync are
//! written together with the next one.

use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;

use disk::Disk;
use parking_lot::Mutex;
use process::task;
use rules::{AlertChange, AlertStates, RuleKey, TimeNs};
use tokio::sync::{mpsc, oneshot};
use tracing::{error, warn};
use wal::{Event, PAYLOAD_BYTES_MAX, Position, Writer};

/// Changes of alerts.
const CHANGES: u8 = 1;
/// The time until which groups were evaluated: nanoseconds as i64.
const ALIVE: u8 = 2;
/// Start of a complete state. It only counts if its end exists too.
const STATE_BEGIN: u8 = 3;
/// Changes that create a part of the complete state from an empty one.
const STATE_PART: u8 = 4;
const STATE_END: u8 = 5;

/// Length of a segment. It is short, so that few outdated records are kept.
const SEGMENT_BYTES: u64 = 1 << 20;
/// The complete state is written when the alert WAL is longer than the state by this factor. Without [`LOG_BYTES_MIN`],
/// a small state would be written after almost every change.
const LOG_BYTES_PER_STATE_BYTE: u64 = 4;
const LOG_BYTES_MIN: u64 = 4 << 20;
/// Capacity of the channel to the thread. When it is full, groups wait.
const QUEUE_MAX: usize = 256;

#[derive(Debug, thiserror::Error)]
#[error("open the alert WAL")]
pub struct AlertLogError(#[from] wal::Error);

/// Why changes of alerts are not durable.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CommitError {
    #[error("the alert WAL is closed")]
    Closed,
    #[error(transparent)]
    Write(Arc<wal::Error>),
}

/// The stored state of a previous process.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SavedStates {
    pub states: AlertStates,
    /// The time until which groups were evaluated. `None` if there was no previous process.
    pub alive_at: Option<TimeNs>,
}

/// A handle to the thread that owns the alert WAL.
pub struct AlertLog {
    commands: Mutex<Option<mpsc::Sender<Command>>>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

enum Command {
    Commit(Vec<AlertChange>, oneshot::Sender<Result<(), CommitError>>),
    /// Deletes the alerts of all other rules.
    Retain(Vec<RuleKey>),
    Alive(TimeNs),
}

impl AlertLog {
    /// Opens the alert WAL in `folder` and reads the stored state. Corrupt records are skipped, so the state may be
    /// older.
    pub fn open(disk: Arc<dyn Disk>, folder: &Path) -> Result<(AlertLog, SavedStates), AlertLogError> {
        let mut replay = Replay::default();
        let limits = wal::Limits { segment_bytes: SEGMENT_BYTES };
        let log = Writer::open(disk, folder, limits, 1, |event| replay.take(event))?;
        let saved = replay.saved;
        let (commands, inbox) = mpsc::channel(QUEUE_MAX);
        let mut keeper = Keeper { log, states: saved.states.clone(), state_bytes: 0 };
        let thread = task::spawn_thread("alert-log", move || keeper.run(inbox));
        let thread = thread.map_err(|source| wal::Error::Io { action: "start", path: folder.to_owned(), source })?;
        Ok((AlertLog { commands: Mutex::new(Some(commands)), thread: Mutex::new(Some(thread)) }, saved))
    }

    /// Writes changes and waits until they are durable.
    pub async fn commit(&self, changes: Vec<AlertChange>) -> Result<(), CommitError> {
        let (done, committed) = oneshot::channel();
        self.send(Command::Commit(changes, done)).await;
        committed.await.unwrap_or(Err(CommitError::Closed))
    }

    /// Deletes the alerts of all other rules.
    pub async fn retain(&self, rules: Vec<RuleKey>) {
        self.send(Command::Retain(rules)).await;
    }

    /// Records that groups were evaluated until `at`.
    pub async fn alive(&self, at: TimeNs) {
        self.send(Command::Alive(at)).await;
    }

    async fn send(&self, command: Command) {
        let commands = self.commands.lock().clone();
        if let Some(commands) = commands {
            // If the thread has ended, it has logged the reason.
            drop(commands.send(command).await);
        }
    }

    /// Writes all pending commands and ends the thread.
    pub fn close(&self) {
        drop(self.commands.lock().take());
        if let Some(thread) = self.thread.lock().take()
            && thread.join().is_err()
        {
            error!("the thread of the alert WAL panicked");
        }
    }
}

/// Reads the stored state from the alert WAL.
#[derive(Default)]
pub(crate) struct Replay {
    pub(crate) saved: SavedStates,
    /// A complete state whose end was not read yet.
    part: Option<AlertStates>,
}

impl Replay {
    fn take(&mut self, event: Event) {
        match event {
            Event::Record { payload, .. } => {
                if !self.record(&payload) {
                    warn!("the alert WAL has a record that cannot be read; restoring alerts without it");
                }
            }
            Event::Corruption { first, last, .. } => {
                warn!(first, last, "alert WAL is corrupt; restoring alerts from an older state");
            }
            Event::TornTail { .. } => {}
        }
    }

    /// Returns false if the record is not valid.
    pub(crate) fn record(&mut self, payload: &[u8]) -> bool {
        let Some((kind, rest)) = payload.split_first() else { return false };
        match *kind {
            CHANGES => apply(&mut self.saved.states, rest),
            ALIVE => {
                let Ok(at) = rest.try_into().map(i64::from_le_bytes) else { return false };
                self.saved.alive_at = Some(TimeNs(at));
                true
            }
            STATE_BEGIN => {
                self.part = Some(AlertStates::default());
                true
            }
            STATE_PART => self.part.as_mut().is_some_and(|part| apply(part, rest)),
            STATE_END => {
                let whole = self.part.take();
                whole.is_some_and(|whole| {
                    self.saved.states = whole;
                    true
                })
            }
            _ => false,
        }
    }
}

fn apply(states: &mut AlertStates, bytes: &[u8]) -> bool {
    let Ok(changes) = AlertChange::decode_all(bytes) else { return false };
    changes.into_iter().for_each(|change| states.apply(change));
    true
}

/// The thread that owns the alert WAL.
struct Keeper {
    log: Writer,
    states: AlertStates,
    /// Length of the last complete state.
    state_bytes: u64,
}

impl Keeper {
    fn run(&mut self, mut inbox: mpsc::Receiver<Command>) {
        while let Some(first) = inbox.blocking_recv() {
            let mut waiting = Vec::new();
            let mut appended = Ok(());
            let mut next = Some(first);
            while let Some(command) = next {
                match command {
                    Command::Commit(changes, done) => {
                        appended = appended.and(self.append(CHANGES, &changes).map(drop));
                        changes.into_iter().for_each(|change| self.states.apply(change));
                        waiting.push(done);
                    }
                    Command::Retain(rules) => appended = appended.and(self.retain(rules)),
                    Command::Alive(at) => drop(self.log.append(&[ALIVE], &at.0.to_le_bytes())),
                }
                next = inbox.try_recv().ok();
            }
            let mut written = appended.and(self.log.write());
            // Losing only a time is harmless, so it needs no sync.
            if written.is_ok() && !waiting.is_empty() {
                written = self.log.sync().map(drop);
            }
            if let Err(e) = &written {
                error!(
                    error = storage::chain(e),
                    "writing the state of alerts failed; alerts continue, but may lose their state after a restart"
                );
            }
            let result = written.map_err(|e| CommitError::Write(Arc::new(e)));
            waiting.into_iter().for_each(|done| drop(done.send(result.clone())));
            if self.log.bytes() > LOG_BYTES_MIN.max(LOG_BYTES_PER_STATE_BYTE * self.state_bytes) {
                self.write_state();
            }
        }
        if let Err(e) = self.log.write().and_then(|()| self.log.sync()) {
            error!(error = storage::chain(&e), "writing the state of alerts failed at the end");
        }
    }

    fn retain(&mut self, rules: Vec<RuleKey>) -> Result<(), wal::Error> {
        let rules: std::collections::HashSet<RuleKey> = rules.into_iter().collect();
        let gone = self.states.changes().filter(|change| !rules.contains(&change.rule));
        let gone: Vec<AlertChange> = gone.map(|change| AlertChange { alert: None, ..change }).collect();
        self.states.retain(|rule| rules.contains(&rule));
        self.append(CHANGES, &gone).map(drop)
    }

    /// Appends changes, in several records if necessary. It writes as it goes, so that the WAL's buffer does not become
    /// another copy of all alerts. Returns the number of bytes.
    fn append(&mut self, kind: u8, mut changes: &[AlertChange]) -> Result<u64, wal::Error> {
        let mut bytes = 0;
        let mut payload = Vec::new();
        while !changes.is_empty() {
            let mut record_bytes = 0;
            let fitting = changes.iter().take_while(|change| {
                payload.clear();
                AlertChange::encode_all(std::iter::once(*change), &mut payload);
                record_bytes += payload.len();
                record_bytes < PAYLOAD_BYTES_MAX
            });
            let count = fitting.count();
            if count == 0 {
                warn!(bytes = record_bytes, "an alert is too long to be kept through a restart");
                changes = &changes[1..];
                continue;
            }
            payload.clear();
            AlertChange::encode_all(changes[..count].iter(), &mut payload);
            changes = &changes[count..];
            if self.log.buffered_bytes() >= PAYLOAD_BYTES_MAX {
                self.log.write()?;
            }
            self.log.append(&[kind], &payload);
            bytes += payload.len() as u64;
        }
        Ok(bytes)
    }

    /// Writes the complete state and deletes earlier records.
    fn write_state(&mut self) {
        let begin: Position = self.log.append(&[STATE_BEGIN], &[]);
        let all: Vec<AlertChange> = self.states.changes().collect();
        let done = self.append(STATE_PART, &all).and_then(|bytes| {
            self.state_bytes = bytes;
            self.log.append(&[STATE_END], &[]);
            self.log.write().and_then(|()| self.log.sync()).and_then(|_| self.log.truncate_before(begin))
        });
        if let Err(e) = done {
            error!(
                error = storage::chain(&e),
                "writing the whole state of alerts failed; the alert WAL grows until it works"
            );
        }
    }
}

#[cfg(test)]
mod tests;
