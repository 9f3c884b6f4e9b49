//! The events of an ordinary life, and what each may cost.

use clap::ValueEnum;
use harness::Random;
use serde::{Deserialize, Serialize};

use super::files::INTERVAL_MS;
use super::site::Layout;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
pub enum Kind {
    AddJob,
    RemoveJob,
    AddTargets,
    RemoveTargets,
    /// A label of a job's targets is added, changed or removed.
    Label,
    /// The same for a job's `scrape_timeout`.
    Timeout,
    /// The threshold of alerting rules changes.
    Threshold,
    /// Targets come and go, and the discovery of one node finds that out later.
    DiscoveryLag,
    /// The destination of `remote_write` answers 503.
    DestinationAway,
    /// One node gets SIGTERM, and is started when it has ended.
    Restart,
    /// The same, but the node is away for longer than its lease.
    Reboot,
    /// The nodes run the last release, and are restarted in turn with the program under test.
    Upgrade,
    /// One node gets SIGKILL. In a cluster, it is away until the others must have taken its work.
    Crash,
    /// All nodes get SIGTERM at once.
    StopAll,
    /// All nodes get SIGKILL at once.
    PowerCut,
    /// Measured, not played: the CPU or the disk of the test machine has kept a thread of the run or of a node waiting.
    #[value(skip)]
    Stall,
    /// The same, for so long that scrapes and heartbeats can time out.
    #[value(skip)]
    LongStall,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reloads {
    /// After the last machine has the files, through the load balancer.
    One,
    /// On each machine, when it gets the files.
    Each,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    pub kind: Kind,
    /// The node that the event meets, or meets first, modulo the number of nodes.
    pub node: usize,
    pub reloads: Reloads,
}

/// How Narthex may differ from the reference while an event lasts and settles.
#[derive(Clone, Copy, Debug)]
pub struct Allowance {
    /// How much longer than its interval a target may go without a scrape.
    pub gap_ms: i64,
    /// Series may begin and end at other times, so sums may differ.
    pub changes_series: bool,
    /// Alerts may begin and end late. Those that the reference leaves alone must not change.
    pub delays_alerts: bool,
    /// Alerts may end late for this long after the event.
    pub holds_alerts_ms: i64,
    pub failed_requests: usize,
    /// Warnings and critical problems that nodes may list. No event is long enough to explain that one is sent.
    pub problems: &'static [&'static str],
    /// The same for problems that stay listed for minutes after their cause.
    pub lasting_problems: &'static [&'static str],
    /// Only the check for lost samples applies.
    pub excuses_all: bool,
}

const NOTHING: Allowance = Allowance {
    gap_ms: 0,
    changes_series: false,
    delays_alerts: false,
    holds_alerts_ms: 0,
    failed_requests: 0,
    problems: &[],
    lasting_problems: &[],
    excuses_all: false,
};
pub(super) const WHOLE_EVENT_MS: i64 = i64::MAX;
/// From `docs/guides/rules.md`: the failure of a scraper is an outage of a minute, and alerts stay for two more.
const OUTAGE_HOLD_MS: i64 = 180_000;
/// From `docs/operate/operations.md`: the others take the work of a dead node within this time.
pub(super) const FAILOVER_MS: i64 = 15_000;
const NODE_AWAY: &[&str] = &["NarthexNodeDown", "NarthexGroupNotRepaired"];
const NODE_FAILED: &[&str] = &[
    "NarthexNodeDown",
    "NarthexGroupNotRepaired",
    "NarthexNodesUnreachable",
    "NarthexNoLeader",
    "NarthexRulesLackData",
];
const ALL_AWAY: &[&str] = &[
    "NarthexNodeDown",
    "NarthexGroupNotRepaired",
    "NarthexNodesUnreachable",
    "NarthexNoLeader",
    "NarthexRulesLackData",
    "NarthexGroupWithoutQuorum",
    "NarthexRoleDown",
];
/// The last release gets no checkpoint from an upgraded node. If it takes `remote_write` over, it reports its repeated samples
/// as a loss until it is upgraded too. The check of the destination shows that none is lost.
const NODE_UPGRADED: &[&str] = &["NarthexNodeDown", "NarthexGroupNotRepaired", "NarthexRemoteWriteLosesSamples"];
const LATE_WORK: &[&str] = &["NarthexRulesMissed", "NarthexScrapesLost"];

impl Kind {
    pub fn allowance(self, layout: Layout) -> Allowance {
        use Kind::*;
        let new_series = Allowance { changes_series: true, delays_alerts: true, ..NOTHING };
        let down = Allowance { gap_ms: WHOLE_EVENT_MS, delays_alerts: true, failed_requests: usize::MAX, ..NOTHING };
        let outage =
            Allowance { holds_alerts_ms: OUTAGE_HOLD_MS, problems: NODE_FAILED, lasting_problems: LATE_WORK, ..down };
        match (self, layout) {
            // A target or rule may wait until all nodes have its file.
            (AddJob | RemoveJob | AddTargets | RemoveTargets | DiscoveryLag, _) => new_series,
            (Threshold, _) => Allowance { delays_alerts: true, ..NOTHING },
            // As in Prometheus, a changed target is scraped at another offset within its interval.
            (Label, _) => Allowance { gap_ms: INTERVAL_MS, ..new_series },
            (Timeout, _) => Allowance { gap_ms: INTERVAL_MS, ..NOTHING },
            (DestinationAway, _) => NOTHING,
            // A single Prometheus would be down as well.
            (Restart | Reboot | Upgrade | StopAll | Crash | PowerCut, Layout::One) => down,
            (Restart | Reboot, Layout::Three) => Allowance { problems: NODE_AWAY, ..NOTHING },
            (Upgrade, Layout::Three) => Allowance { problems: NODE_UPGRADED, ..NOTHING },
            // The query and the write that are under way at the node fail.
            (Crash, Layout::Three) => Allowance { gap_ms: FAILOVER_MS, failed_requests: 2, ..outage },
            (StopAll | PowerCut, Layout::Three) => Allowance { problems: ALL_AWAY, ..outage },
            (Stall, _) => {
                Allowance { gap_ms: 2 * INTERVAL_MS, delays_alerts: true, lasting_problems: LATE_WORK, ..NOTHING }
            }
            (LongStall, _) => Allowance { excuses_all: true, ..outage },
        }
    }
}

/// The events of a seed. Odd seeds begin with the upgrade.
///
/// Outages come last: they hold alerts for minutes, which would hide that another event does so.
pub fn life(seed: u64) -> Vec<Step> {
    use Kind::*;
    let mut random = Random::new(seed);
    let changes = shuffled(&mut random, vec![AddJob, RemoveJob, AddTargets, RemoveTargets, Threshold]);
    let changed_target = random.pick(&[Label, Timeout]);
    let mut gentle = vec![changes[0], changes[1], changed_target, DiscoveryLag, DestinationAway, Restart];
    let mut kinds = Vec::new();
    if seed.is_multiple_of(2) {
        gentle.push(Reboot);
    } else {
        kinds.push(Upgrade);
    }
    kinds.extend(shuffled(&mut random, gentle));
    let stop = random.pick(&[StopAll, PowerCut]);
    kinds.extend(shuffled(&mut random, vec![Crash, stop]));
    steps(seed, &kinds)
}

/// These events in this order. The seed chooses nodes and reloads.
pub fn steps(seed: u64, kinds: &[Kind]) -> Vec<Step> {
    let mut random = Random::new(!seed);
    let step = |kind: &Kind| {
        // A target can only get lost between its two versions while nodes have loaded different files.
        let is_slow = matches!(kind, Kind::Label | Kind::Timeout) || random.one_in(2);
        Step { kind: *kind, node: random.index(3), reloads: if is_slow { Reloads::Each } else { Reloads::One } }
    };
    kinds.iter().map(step).collect()
}

fn shuffled(random: &mut Random, mut kinds: Vec<Kind>) -> Vec<Kind> {
    for last in (1..kinds.len()).rev() {
        kinds.swap(last, random.index(last + 1));
    }
    kinds
}
