//! Applies the `remote_write` block: starts, changes and stops the tasks of its entries.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use config::{Config, RemoteWriteConfig};
use disk::Disk;
use health::Problem;
use httpclient::UnsupportedOption;
use model::{Clock, Labels, TimestampMs};
use parking_lot::Mutex;
use process::task;
use remote_write_queue::{Position, SelectorSettings};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::{error, warn};

use crate::failure_log::{DeliveryLoss, FailureLog};
use crate::metrics::SenderMetrics;
use crate::positions::{EntryId, Positions, SavedPosition, continued};
use crate::queue_task::{self, EntryCommand, EntrySettings, SenderShared, holder};
use crate::sample_wal::SampleWal;
use crate::transport::DestinationTransport;
use crate::turn::SendingTurn;

/// The default of [`Options::save_interval`].
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// How long an entry that changes or stops may flush its queue. The rest is sent later.
    pub flush_deadline: Duration,
    /// Maximum size of one entry's backlog in the WAL. The oldest samples above it are not sent.
    pub backlog_bytes_max: u64,
    /// How often changed positions are written to the disk.
    pub save_interval: Duration,
}

impl Default for Options {
    fn default() -> Options {
        Options { flush_deadline: Duration::from_secs(60), backlog_bytes_max: 4 << 30, save_interval: SAVE_INTERVAL }
    }
}

pub struct Dependencies {
    pub wal: Arc<dyn SampleWal>,
    pub transport: Arc<dyn DestinationTransport>,
    pub clock: Clock,
    pub disk: Arc<dyn Disk>,
    /// The folder for the file with positions.
    pub folder: PathBuf,
    pub metrics: SenderMetrics,
}

/// A `remote_write` entry that is rejected, and sends nothing.
#[derive(Debug, thiserror::Error)]
pub enum EntryRejection {
    #[error("remote_write to {url}: {source}")]
    Client { url: String, source: UnsupportedOption },
    #[error("remote_write to {url}: {why}")]
    Relabel { url: String, why: String },
    #[error("remote_write to {url}: another entry is equal")]
    Duplicate { url: String },
}

/// How the next samples get into the WAL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SampleOrigin {
    Written,
    /// A new member copies all samples of a peer, also those that were sent long ago.
    Copied,
}

/// Sends stored samples to the destinations of `remote_write`.
///
/// [`RemoteWriteSender::open`] loads the saved positions and holds the WAL from there. Each
/// [`RemoteWriteSender::apply`] starts, changes or removes one task per entry; a changed or removed entry first flushes
/// its queue. In a cluster, [`crate::send_for_group`] applies the configuration and assigns turns: a task stands by and
/// follows the progress of its peers until it is this member's turn to send. [`RemoteWriteSender::stop`] flushes the
/// queues and saves the positions. They are also saved every [`Options::save_interval`], so after a crash each entry
/// resends from its last saved position.
pub struct RemoteWriteSender {
    shared: SenderShared,
    transport: Arc<dyn DestinationTransport>,
    /// Where entries of the first configuration begin: after what the WAL held when the sender was opened.
    first_position: Position,
    has_lost_positions: bool,
    /// The lock is held while a configuration is applied, and never across an await.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    tasks: Vec<Task>,
    /// Writes positions to the disk. `None` until a configuration is applied.
    saving: Option<JoinHandle<()>>,
}

/// A running entry.
struct Task {
    settings: Arc<EntrySettings>,
    orders: watch::Sender<EntryCommand>,
    turns: watch::Sender<SendingTurn>,
    done: JoinHandle<()>,
}

impl RemoteWriteSender {
    /// Reads the saved positions, and holds the WAL from there on. [`RemoteWriteSender::apply`] starts sending. Blocks
    /// the thread.
    pub fn open(options: Options, parts: Dependencies) -> RemoteWriteSender {
        let Dependencies { wal, transport, clock, disk, folder, metrics } = parts;
        let opened = Positions::open(disk.clone(), &folder);
        let has_lost_positions = opened.is_err();
        let positions = match opened {
            Ok(positions) => positions,
            Err(e) => {
                let shown = folder.display();
                error!(error = %e, folder = %shown, "remote_write.json cannot be read: older samples are not sent");
                Positions::empty(disk, &folder)
            }
        };
        for remembered in positions.all() {
            wal.hold(&holder(&remembered.id), Some(remembered.next));
        }
        let first_position = *wal.end().borrow() + 1;
        let shared = SenderShared { wal, positions: Arc::new(positions), metrics, clock, options };
        RemoteWriteSender { shared, transport, first_position, has_lost_positions, state: Mutex::default() }
    }

    /// Applies a configuration. Must be called within a Tokio runtime. Unchanged entries continue. Changed ones first
    /// flush their queue with the old settings, and continue from there with the new ones. Returns the rejected
    /// entries. Writes a small file, which blocks the thread for a moment.
    pub fn apply(&self, config: &Config) -> Vec<EntryRejection> {
        self.apply_with(config, &SendingTurn::alone(), SampleOrigin::Written)
    }

    /// Like [`RemoteWriteSender::apply`], but an entry that is added waits for [`RemoteWriteSender::set_turn`].
    pub(crate) fn apply_in_group(&self, config: &Config, origin: SampleOrigin) -> Vec<EntryRejection> {
        self.apply_with(config, &SendingTurn::default(), origin)
    }

    pub(crate) fn set_turn(&self, id: &EntryId, turn: SendingTurn) {
        if let Some(task) = self.state.lock().tasks.iter().find(|task| task.settings.id == *id) {
            task.turns.send_if_modified(|known| std::mem::replace(known, turn.clone()) != turn);
        }
    }

    /// The position of each entry.
    pub(crate) fn positions(&self) -> Vec<SavedPosition> {
        self.shared.positions.all()
    }

    pub(crate) fn now(&self) -> TimestampMs {
        (self.shared.clock)()
    }

    /// Entries whose requests fail, or that drop samples.
    pub fn problems(&self) -> Vec<Problem> {
        self.state.lock().tasks.iter().flat_map(|task| task.settings.failures.problems()).collect()
    }

    fn apply_with(&self, config: &Config, turn: &SendingTurn, origin: SampleOrigin) -> Vec<EntryRejection> {
        let mut wanted = Vec::<Arc<EntrySettings>>::new();
        let mut rejected = Vec::new();
        for entry in &config.remote_write {
            match self.settings(entry, &config.global.external_labels, &wanted) {
                Ok(settings) => wanted.push(Arc::new(settings)),
                Err(e) => rejected.push(e),
            }
        }
        self.set_entries(wanted, turn, origin);
        rejected
    }

    fn set_entries(&self, wanted: Vec<Arc<EntrySettings>>, turn: &SendingTurn, origin: SampleOrigin) {
        let mut state = self.state.lock();
        let mut next = *self.shared.wal.end().borrow() + 1;
        if state.saving.is_none() {
            next = self.first_position;
            let saving = save_positions(self.shared.positions.clone(), self.shared.options.save_interval);
            state.saving = Some(task::spawn("positions of remote write", saving));
            self.continue_remembered(&mut state, &wanted, turn, origin);
            // In a group, the other members know the position.
            for settings in wanted.iter().filter(|_| self.has_lost_positions && turn.sends) {
                settings.failures.dropped(DeliveryLoss::UnknownPosition, 1);
            }
        }
        let ids = |settings: &Arc<EntrySettings>| settings.id.clone();
        let known: Vec<EntryId> = state.tasks.iter().map(|task| ids(&task.settings)).collect();
        let continued = continued(&known, &wanted.iter().map(ids).collect::<Vec<_>>());
        let mut old: Vec<Option<Task>> = std::mem::take(&mut state.tasks).into_iter().map(Some).collect();
        for (settings, continued) in wanted.into_iter().zip(continued) {
            let task = continued.and_then(|at| old[at].take());
            state.tasks.push(match task {
                Some(task) => task.change(settings),
                None => {
                    let added =
                        SavedPosition::new(settings.id.clone(), next, self.now().0, origin == SampleOrigin::Copied);
                    self.start(settings, added, turn)
                }
            });
        }
        for removed in old.into_iter().flatten() {
            removed.orders.send_replace(EntryCommand::Remove);
        }
        // Save now. Otherwise an entry that was just added would begin again after a crash, without the samples before.
        save(&self.shared.positions);
    }

    /// Flushes the queues, for at most [`Options::flush_deadline`], and saves the positions.
    pub async fn stop(&self) {
        let State { tasks, saving } = std::mem::take(&mut *self.state.lock());
        for task in &tasks {
            task.orders.send_replace(EntryCommand::Stop);
        }
        for task in tasks {
            if let Err(e) = task.done.await {
                error!(error = %e, "BUG: a task of remote write panicked");
            }
        }
        if let Some(saving) = saving {
            saving.abort();
            save_in_background(&self.shared.positions).await;
        }
    }

    /// Waits until every entry has sent the whole WAL, which must not grow any more. Fails with the URL of one that has
    /// not, if no entry advances for [`Options::flush_deadline`].
    pub async fn send_backlog(&self) -> Result<(), String> {
        let end = *self.shared.wal.end().borrow();
        let mut before = Vec::new();
        let mut advanced = Instant::now();
        loop {
            let behind: Vec<SavedPosition> = self.positions().into_iter().filter(|saved| saved.next <= end).collect();
            let Some(first) = behind.first() else { return Ok(()) };
            if behind != before {
                advanced = Instant::now();
            } else if advanced.elapsed() >= self.shared.options.flush_deadline {
                return Err(first.id.url.clone());
            }
            before = behind;
            tokio::time::sleep(SAVE_INTERVAL).await;
        }
    }

    /// Starts the entries that the previous process has sent to, at their positions.
    fn continue_remembered(
        &self,
        state: &mut State,
        wanted: &[Arc<EntrySettings>],
        turn: &SendingTurn,
        origin: SampleOrigin,
    ) {
        // Earlier versions left the positions of a member that was replaced in its directory.
        let is_of_other_log =
            |saved: &SavedPosition| origin == SampleOrigin::Copied && saved.next > self.first_position;
        let (outdated, remembered): (Vec<_>, Vec<_>) =
            self.shared.positions.all().into_iter().partition(is_of_other_log);
        outdated.iter().for_each(|saved| self.shared.forget(&saved.id));
        let known: Vec<EntryId> = remembered.iter().map(|remembered| remembered.id.clone()).collect();
        let wanted_ids: Vec<EntryId> = wanted.iter().map(|settings| settings.id.clone()).collect();
        let mut remembered: Vec<Option<SavedPosition>> = remembered.into_iter().map(Some).collect();
        for (settings, continued) in wanted.iter().zip(continued(&known, &wanted_ids)) {
            if let Some(remembered) = continued.and_then(|at| remembered[at].take()) {
                state.tasks.push(self.start(settings.clone(), remembered, turn));
            }
        }
        for removed in remembered.into_iter().flatten() {
            self.shared.forget(&removed.id);
        }
    }

    fn start(&self, settings: Arc<EntrySettings>, mut saved: SavedPosition, turn: &SendingTurn) -> Task {
        // After a power failure, the WAL may have lost its end.
        saved.next = saved.next.min(*self.shared.wal.end().borrow() + 1);
        self.shared.remember(&saved);
        let (orders, ordered) = watch::channel(EntryCommand::Send(settings.clone()));
        let (turns, turned) = watch::channel(turn.clone());
        let done = task::spawn("remote write", queue_task::run(self.shared.clone(), saved, ordered, turned));
        Task { settings, orders, turns, done }
    }

    fn settings(
        &self,
        config: &RemoteWriteConfig,
        external_labels: &Labels,
        earlier: &[Arc<EntrySettings>],
    ) -> Result<EntrySettings, EntryRejection> {
        let url = config.url.to_string();
        if earlier.iter().any(|settings| settings.config == *config) {
            return Err(EntryRejection::Duplicate { url });
        }
        let is_same = |id: &EntryId| id.name == config.name && id.url == url;
        let index = earlier.iter().filter(|settings| is_same(&settings.id)).count();
        let remote_name = if config.name.is_empty() {
            format!("{:06x}", crc32c::crc32c(format!("{url} {index}").as_bytes()) >> 8)
        } else {
            config.name.clone()
        };
        let selection = SelectorSettings::new(config, external_labels);
        Ok(EntrySettings {
            selection: selection.map_err(|why| EntryRejection::Relabel { url: url.clone(), why })?,
            post: self.transport.open(config).map_err(|source| EntryRejection::Client { url: url.clone(), source })?,
            failures: Arc::new(FailureLog::new(&remote_name, &url)),
            id: EntryId { name: config.name.clone(), url, index },
            remote_name,
            config: config.clone(),
            external_labels: external_labels.clone(),
        })
    }
}

impl Drop for RemoteWriteSender {
    /// Ends the tasks without flushing their queues. After [`RemoteWriteSender::stop`] there are none.
    fn drop(&mut self) {
        let State { tasks, saving } = std::mem::take(self.state.get_mut());
        tasks.into_iter().map(|task| task.done).chain(saving).for_each(|task| task.abort());
    }
}

impl Task {
    fn change(mut self, settings: Arc<EntrySettings>) -> Task {
        let EntrySettings { config, external_labels, .. } = &*self.settings;
        if *config != settings.config || *external_labels != settings.external_labels {
            self.settings = settings.clone();
            self.orders.send_replace(EntryCommand::Send(settings));
        }
        self
    }
}

async fn save_positions(positions: Arc<Positions>, interval: Duration) {
    loop {
        tokio::time::sleep(interval).await;
        if positions.have_changed() {
            save_in_background(&positions).await;
        }
    }
}

async fn save_in_background(positions: &Arc<Positions>) {
    let positions = positions.clone();
    if let Err(e) = tokio::task::spawn_blocking(move || save(&positions)).await {
        error!(error = %e, "BUG: writing remote_write.json panicked");
    }
}

fn save(positions: &Positions) {
    if let Err(e) = process::rounds::recorded("saving remote_write.json", positions.save())
        && positions.failures_in_a_row() == 1
    {
        warn!(error = %e, "write remote_write.json failed: a restart sends samples again");
    }
}
