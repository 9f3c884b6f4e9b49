//! The faults of a run. They follow from the seed alone.
//!
//! A round has one main fault, mostly of an ingester, and beside it faults of a ruler, of another node, and of the
//! bucket or the receiver of `remote_write`. So no round goes beyond what the contract covers. Main faults are drawn
//! like cards: each kind comes once before any comes again.

use clap::ValueEnum;
use harness::Random;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ValueEnum)]
pub enum Kind {
    /// SIGKILL, and a start with the same disk.
    Kill,
    /// SIGTERM, and a start with the same disk.
    Stop,
    /// SIGSTOP and SIGCONT.
    Pause,
    /// SIGKILL, and a start with an empty disk.
    Wipe,
    /// No bytes pass between the node and the other nodes.
    CutOff,
    /// The node cannot write to its files.
    FillDisk,
    /// The clock of the node jumps, and jumps back.
    ShiftClock,
    /// An ingester is lost for good, and a spare is started.
    Lose,
    /// `admin drain` of an ingester. Its machine is switched off at the end of the run.
    Drain,
    /// Three more ingesters are started. If the cluster has grown already, its last group is drained.
    Resize,
    /// Two ingesters of a group are killed, and keep their disks.
    Outage,
    /// The same, for longer than the Alertmanager keeps an alert that is not sent again.
    LongOutage,
    /// All rulers run, and none reaches another.
    RulersApart,
    /// All rulers are killed.
    RulersDown,
    /// The bucket refuses connections.
    BucketAway,
    /// The bucket answers 503, and loses responses to writes.
    BucketFlaky,
    /// The receiver of `remote_write` answers 503.
    ReceiverAway,
    /// A node cannot call another one, or neither can call the other.
    CutLink,
    /// The same for the links between a node and all nodes of a role.
    CutRole,
    /// The leader of the rulers reaches only the rulers.
    CutLeader,
    /// No bytes pass between a node and the bucket.
    CutBucket,
    /// No sync of the node returns.
    HangDisk,
    /// Each sync of the node takes long.
    SlowDisk,
    /// Calls to the node and their answers are delayed.
    DelayLinks,
    /// Requests to the bucket and their answers are delayed.
    BucketSlow,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Ruler,
    Ingester,
    Store,
    Compactor,
    Distributor,
    Querier,
    Scraper,
}

impl Role {
    /// The roles with their numbers of nodes at the start.
    pub const COUNTS: [(Role, usize); 7] = [
        (Role::Ruler, 3),
        (Role::Ingester, 3),
        (Role::Store, 2),
        (Role::Compactor, 1),
        (Role::Distributor, 1),
        (Role::Querier, 2),
        (Role::Scraper, 2),
    ];

    pub fn name(self) -> &'static str {
        match self {
            Role::Ruler => "ruler",
            Role::Ingester => "ingester",
            Role::Store => "store",
            Role::Compactor => "compactor",
            Role::Distributor => "distributor",
            Role::Querier => "querier",
            Role::Scraper => "scraper",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    pub kind: Kind,
    /// The role of the node that is hit, for kinds that hit one.
    pub role: Role,
    /// Chooses among the nodes that have the role at that time.
    pub choice: usize,
    /// From the start of the round.
    pub delay_ms: i64,
    /// The fault lasts longer if the run waits for an effect of it.
    pub length_ms: i64,
    /// For [`Kind::ShiftClock`].
    pub shift_s: i64,
    /// For cuts of links between nodes.
    pub link: Option<Link>,
}

/// The other end of the links that are cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    pub callee: Role,
    /// Chooses among the nodes of that role, for [`Kind::CutLink`].
    pub choice: usize,
    /// Whether calls in the other direction are held back, too.
    pub is_mutual: bool,
}

/// The Alertmanager ends an alert after four times this delay. A failover of rulers must fit into three times on a slow
/// machine, too.
pub const RESEND_DELAY_MS: i64 = 30_000;
/// The alert about a target ends after this time without a sample. Links stay cut for longer.
pub const SCRAPED_WINDOW_MS: i64 = 30_000;

const OF_ANY_NODE: [Kind; 5] = [Kind::Kill, Kind::Stop, Kind::Pause, Kind::Wipe, Kind::CutOff];
const OF_DISK_AND_CLOCK: [Kind; 2] = [Kind::FillDisk, Kind::ShiftClock];
const OF_MEMBERSHIP: [Kind; 3] = [Kind::Lose, Kind::Drain, Kind::Resize];
const OF_SERVICES: [Kind; 3] = [Kind::BucketAway, Kind::BucketFlaky, Kind::ReceiverAway];
/// Their checkers need a cluster without other faults.
const ALONE: [Kind; 3] = [Kind::LongOutage, Kind::RulersApart, Kind::RulersDown];
/// They are drawn on request only, and come alone, too.
pub const OF_LINKS: [Kind; 4] = [Kind::CutLink, Kind::CutRole, Kind::CutLeader, Kind::CutBucket];
/// They are drawn on request only, and come alone. They hit an ingester or a ruler.
pub const OF_SLOWNESS: [Kind; 4] = [Kind::HangDisk, Kind::SlowDisk, Kind::DelayLinks, Kind::BucketSlow];
/// The roles that call others besides the rulers, which all roles call.
const CALLS: [(Role, Role); 7] = [
    (Role::Scraper, Role::Ingester),
    (Role::Distributor, Role::Ingester),
    (Role::Querier, Role::Ingester),
    (Role::Querier, Role::Store),
    (Role::Ruler, Role::Ingester),
    (Role::Ruler, Role::Store),
    (Role::Ingester, Role::Ingester),
];

/// The steps of each round. If `only` is not empty, other kinds are left out. `more` are further main faults.
pub fn rounds(seed: u64, count: usize, only: &[Kind], more: &[Kind]) -> Vec<Vec<Step>> {
    let mut random = Random::new(seed);
    let mut deck = Vec::new();
    let allowed = |kinds: &[Kind]| -> Vec<Kind> {
        kinds.iter().copied().filter(|kind| only.is_empty() || only.contains(kind)).collect()
    };
    let mut rounds = Vec::new();
    for _ in 0..count {
        if deck.is_empty() {
            let outage = if random.one_in(4) { Kind::LongOutage } else { Kind::Outage };
            let no_majority = random.pick(&[Kind::RulersApart, Kind::RulersDown]);
            deck = [&OF_ANY_NODE[..], &OF_DISK_AND_CLOCK, &OF_MEMBERSHIP, &[outage, no_majority]].concat();
            if !only.is_empty() {
                deck = only.iter().copied().filter(|kind| !OF_SERVICES.contains(kind)).collect();
            }
            deck.extend_from_slice(more);
        }
        let main = (!deck.is_empty()).then(|| deck.swap_remove(random.index(deck.len())));
        if let Some(kind) = main.filter(|kind| OF_LINKS.contains(kind)) {
            rounds.push(vec![cut(&mut random, kind)]);
            continue;
        }
        if let Some(kind) = main.filter(|kind| OF_SLOWNESS.contains(kind)) {
            let role = random.pick(&[Role::Ingester, Role::Ruler]);
            rounds.push(vec![step(&mut random, kind, role)]);
            continue;
        }
        let mut steps = Vec::from_iter(main.map(|kind| step(&mut random, kind, Role::Ingester)));
        if main.is_none_or(|kind| !ALONE.contains(&kind)) {
            let other = random.pick(&Role::COUNTS[2..]).0;
            let of_rulers = [&OF_ANY_NODE[..], &OF_DISK_AND_CLOCK].concat();
            for (role, kinds) in [(Role::Ruler, &of_rulers[..]), (other, &OF_ANY_NODE), (other, &OF_SERVICES)] {
                let kinds = allowed(kinds);
                if !kinds.is_empty() && !random.one_in(3) {
                    let kind = random.pick(&kinds);
                    steps.push(step(&mut random, kind, role));
                }
            }
        }
        rounds.push(steps);
    }
    rounds
}

/// The rounds for nodes with all roles. Each fault of such a node is one of an ingester, so a round keeps only one. The
/// voters are the members of a group, so faults of all rulers become faults of one.
pub fn for_equal_nodes(mut rounds: Vec<Vec<Step>>) -> Vec<Vec<Step>> {
    for steps in &mut rounds {
        let mut is_first = true;
        steps.retain(|step| OF_SERVICES.contains(&step.kind) || std::mem::take(&mut is_first));
        for step in steps {
            (step.kind, step.role) = match step.kind {
                Kind::RulersApart => (Kind::CutOff, Role::Ruler),
                Kind::RulersDown => (Kind::Kill, Role::Ruler),
                Kind::CutLeader => (Kind::CutLink, Role::Ruler),
                kind => (kind, step.role),
            };
        }
    }
    rounds
}

fn step(random: &mut Random, kind: Kind, role: Role) -> Step {
    let length_ms = match kind {
        Kind::LongOutage => 4 * RESEND_DELAY_MS + 15_000,
        // Longer than it takes a node to count waiting as a failure.
        _ if OF_SLOWNESS.contains(&kind) => random.between(15_000, 25_000),
        // Longer than it takes the control plane to give a node up.
        _ if random.one_in(5) => random.between(11_000, 14_000),
        _ => random.between(300, 6000),
    };
    let shift_s = random.pick(&[-600, -30, 30, 600, 6 * 3600]);
    Step { kind, role, choice: random.index(60), delay_ms: random.between(0, 2000), length_ms, shift_s, link: None }
}

fn cut(random: &mut Random, kind: Kind) -> Step {
    let (any, count) = random.pick(&Role::COUNTS);
    let other = random.pick(&Role::COUNTS).0;
    // Most pairs of roles never call each other, so those that do are preferred.
    let (role, callee) = match kind {
        Kind::CutLeader => (Role::Ruler, other),
        Kind::CutBucket => (random.pick(&[Role::Ingester, Role::Store, Role::Compactor]), other),
        Kind::CutLink if random.one_in(4) && (any != other || count > 1) => (any, other),
        _ if random.one_in(4) => (any, Role::Ruler),
        _ => random.pick(&CALLS),
    };
    let link = Link { callee, choice: random.index(60), is_mutual: kind == Kind::CutLeader || random.one_in(2) };
    let length_ms = SCRAPED_WINDOW_MS + random.between(6000, 12_000);
    Step { length_ms, link: (kind != Kind::CutBucket).then_some(link), ..step(random, kind, role) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_seed_gives_the_same_rounds_each_time() {
        assert_eq!(rounds(7, 12, &[], &[]), rounds(7, 12, &[], &[]));
        assert_ne!(rounds(7, 12, &[], &[]), rounds(8, 12, &[], &[]));
    }

    #[test]
    fn twelve_rounds_have_twelve_different_main_faults_and_twenty_seeds_have_every_kind() {
        let mut seen = BTreeSet::new();
        for seed in harness::seeds(20) {
            let rounds = rounds(seed, 12, &[], &[]);
            assert_eq!(rounds.iter().map(|steps| steps[0].kind).collect::<BTreeSet<_>>().len(), 12);
            seen.extend(rounds.iter().flatten().map(|step| step.kind));
        }
        assert!(OF_LINKS.iter().all(|kind| seen.insert(*kind)), "links are cut on request only");
        assert!(OF_SLOWNESS.iter().all(|kind| seen.insert(*kind)), "parts are slowed on request only");
        assert_eq!(Vec::from_iter(seen), Kind::value_variants());
    }

    #[test]
    fn no_round_has_two_faults_of_ingesters_or_of_rulers() {
        for steps in rounds(1, 500, &[], &[]) {
            for role in [Role::Ingester, Role::Ruler] {
                assert!(steps.iter().filter(|step| step.role == role).count() <= 1, "{steps:?}");
            }
            assert!(steps.len() == 1 || !ALONE.contains(&steps[0].kind), "{steps:?}");
        }
    }

    #[test]
    fn links_are_cut_alone_in_one_direction_or_both_between_any_two_roles() {
        let mut pairs = BTreeSet::new();
        for steps in rounds(1, 100_000, &[], &OF_LINKS) {
            assert!(steps.len() == 1 || steps.iter().all(|step| !OF_LINKS.contains(&step.kind)), "{steps:?}");
            if let Step { kind: Kind::CutLink, role, link: Some(link), .. } = steps[0] {
                pairs.insert((role.name(), link.callee.name(), link.is_mutual));
            }
        }
        // Two roles have a single node.
        assert_eq!(pairs.len(), 2 * (7 * 7 - 2));
    }

    #[test]
    fn no_round_of_equal_nodes_has_two_faults_of_nodes() {
        for steps in for_equal_nodes(rounds(1, 500, &[], &OF_LINKS)) {
            assert_eq!(steps.iter().filter(|step| !OF_SERVICES.contains(&step.kind)).count(), 1, "{steps:?}");
        }
    }

    #[test]
    fn only_the_named_kinds_are_drawn() {
        let only = [Kind::Drain, Kind::ReceiverAway];
        assert!(rounds(1, 20, &only, &[]).iter().flatten().all(|step| only.contains(&step.kind)));
    }
}
