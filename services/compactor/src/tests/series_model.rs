//! Random histories with `retention_by_series`. A model says which samples must be there, and which must be gone.

use std::sync::atomic::{AtomicBool, AtomicU64};

use ::tenants::TenantsFile;
use harness::{Random, seed};

use super::by_series::{DAY, ten_days};
use super::*;

const STEPS: usize = 70;
const FOR_EVER: i64 = i64::MAX;
const SERIES: [&str; 4] = ["both", "of group 0", "of group 1", "of group 2"];
/// With the indexes of the series that they match.
const SELECTORS: [(&str, &[usize]); 6] = [
    (r#"{n="both"}"#, &[0]),
    (r#"{n="of group 0"}"#, &[1]),
    (r#"{n=~"of group [01]"}"#, &[1, 2]),
    (r#"m{n!="of group 1"}"#, &[0, 1, 3]),
    (r#"m{absent=""}"#, &[0, 1, 2, 3]),
    ("other", &[]),
];
const DAYS: [i64; 6] = [2, 3, 5, 8, 15, 0];

/// A tenants file. Retentions are in days, and 0 is for ever.
#[derive(Clone, Debug)]
struct File {
    enabled: bool,
    retention: Option<i64>,
    /// Indexes of [`SELECTORS`] with their retention.
    entries: Vec<(usize, i64)>,
}

/// Two compactors, and what they were told.
struct World {
    place: Place,
    random: Random,
    compactors: Vec<Compactor>,
    /// Decides which of them has which task.
    turn: Arc<AtomicU64>,
    has_feature: Arc<AtomicBool>,
    file: File,
    has_file: bool,
    /// The retention of each series at each round so far.
    told: Vec<(i64, [i64; 4])>,
    changed_at: i64,
    /// The samples of a series before a time.
    deleted: Option<(&'static str, i64)>,
}

impl File {
    fn change(&mut self, random: &mut Random) {
        let count = self.entries.len();
        match random.below(6) {
            0 if count > 0 => drop(self.entries.remove(random.index(count))),
            1 if count > 0 => self.entries.rotate_left(1),
            2 if count > 0 => self.entries[random.index(count)].1 = random.pick(&DAYS),
            3 => self.retention = random.one_in(2).then_some(random.pick(&DAYS)),
            _ => self.entries.insert(random.index(count + 1), (random.index(SELECTORS.len()), random.pick(&DAYS))),
        }
    }

    fn parsed(&self) -> TenantsFile {
        let entry =
            |(selector, days): &(usize, i64)| format!("{{match: '{}', retention: {days}d}}", SELECTORS[*selector].0);
        let entries = Vec::from_iter(self.entries.iter().map(entry)).join(",");
        let retention = self.retention.map_or(String::new(), |days| format!("retention: {days}d,"));
        let text = format!("enabled: {}\ndefaults: {{{retention} retention_by_series: [{entries}]}}", self.enabled);
        config::tenants::parse_tenants(&text, "").unwrap()
    }

    /// Of each series, in milliseconds.
    fn retentions(&self) -> [i64; 4] {
        let of_tenant = self.retention.filter(|_| self.enabled).unwrap_or(10);
        std::array::from_fn(|series| {
            let first = self.entries.iter().find(|(selector, _)| SELECTORS[*selector].1.contains(&series));
            let days = first.map_or(of_tenant, |(_, days)| *days);
            if days == 0 { FOR_EVER } else { days * DAY }
        })
    }
}

impl World {
    fn now(&self) -> i64 {
        self.place.now.load(Ordering::SeqCst)
    }

    fn start(&self, number: u64, bucket: Bucket) -> Compactor {
        let (mut compactor, _) = self.place.compactor(bucket, &number.to_string(), ten_days());
        let turn = self.turn.clone();
        compactor.config.is_own_task = Arc::new(move |hash| (hash ^ turn.load(Ordering::SeqCst)) % 2 == number);
        let has_feature = self.has_feature.clone();
        compactor.config.policy =
            Arc::new(move || CompactorPolicy { expires_series: has_feature.load(Ordering::SeqCst), ..ten_days() });
        compactor
    }

    /// Hours pass, in which ingesters write blocks.
    async fn pass(&mut self, hours: i64) {
        let from = self.now() / HOUR;
        for end in (from + 1..=from + hours).filter(|hour| hour % 6 == 0) {
            let group = self.random.pick(&[0, 1, 2]);
            self.place.put(cut(end - 2, group)).await;
        }
        self.place.now.fetch_add(hours * HOUR, Ordering::SeqCst);
    }

    async fn disturb(&mut self) {
        let before = (self.file.parsed().tenants[&TenantId::anonymous()].clone(), self.has_file);
        let number = self.random.below(2);
        match self.random.below(16) {
            0..=2 => self.file.change(&mut self.random),
            3 => self.has_file = !self.has_feature.load(Ordering::SeqCst),
            4 | 5 => drop(self.turn.fetch_add(1, Ordering::SeqCst)),
            6 | 7 => self.compactors[number as usize] = self.start(number, self.place.bucket()),
            8 | 9 => {
                let now = TimestampMs(self.now());
                let hour = self.random.between(0, now.0 / HOUR / 2 - 1) * 2;
                let extensions = bucket::imported_for(&bucket::ImportOwner::Cluster(CLUSTER.to_owned()), now);
                self.place.put_with(&self.place.bucket(), hour, self.random.pick(&[0, 1, 2]), extensions).await;
            }
            10 if self.deleted.is_none() => {
                let series = self.random.pick(&SERIES);
                self.place.map.send_replace(map_with(&format!("{{n={series:?}}}"), 0, self.now() / HOUR / 2));
                self.deleted = Some((series, self.now() / HOUR / 2 * HOUR));
            }
            _ => self.has_file = true,
        }
        let file = self.file.parsed();
        let after = &file.tenants[&TenantId::anonymous()];
        let is_same = after.limits == before.0.limits && after.retention_by_series == before.0.retention_by_series;
        if !is_same || !self.has_file || !before.1 {
            self.changed_at = self.now();
        }
        self.place.tenants.set(Arc::new(if self.has_file { file } else { TenantsFile::default() }));
    }

    /// Runs the compactors until nothing is due. Sometimes one is killed first, at any of its writes.
    async fn work(&mut self) {
        if self.random.one_in(4) {
            let store = Store::new(self.place.objects.clone());
            store.stop_at(2 + self.random.below(30));
            let number = self.turn.load(Ordering::SeqCst) % 2;
            let mut doomed = self.start(number, Bucket::from_store(Arc::new(store.clone())));
            tokio::select! {
                () = async { while doomed.run_round().await.unwrap() {} } => {}
                () = store.stopped() => {}
            }
            self.compactors[number as usize] = self.start(number, self.place.bucket());
        }
        let [a, b] = &mut self.compactors[..] else { unreachable!("there are two") };
        while tokio::try_join!(a.run_round(), b.run_round()).unwrap() != (false, false) {}
    }

    /// Notes what the compactors were told, and gives up the samples that they may have removed by now.
    fn advance_model(&mut self) {
        let now = self.now();
        let mut retentions = self.file.retentions();
        if !self.has_feature.load(Ordering::SeqCst) {
            retentions = [retentions.into_iter().max().unwrap(); 4];
        }
        if !self.has_file {
            self.told.push((now, [0; 4]));
            return;
        }
        self.told.push((now, retentions));
        // What was told at one round has held until the next.
        let first = self.told.iter().rposition(|(at, _)| *at <= now - DAY).unwrap_or(0);
        for (index, series) in SERIES.iter().enumerate() {
            let kept = self.told[first..].iter().map(|(_, retentions)| retentions[index]).max().unwrap();
            self.place.written.entry((*series).to_owned()).or_default().retain(|t, _| now - t < kept);
        }
    }

    async fn check_present(&mut self) {
        if let Some((series, before)) = self.deleted {
            self.place.written.entry(series.to_owned()).or_default().retain(|t, _| *t >= before);
        }
        let blocks = self.place.blocks().await;
        assert!(blocks.missing(&TenantId::anonymous(), TimeRange::new(TimestampMs(0), TimestampMs::MAX)).is_empty());
        let found = read(&blocks).await.0;
        for (series, samples) in &self.place.written {
            let is_lost = |(t, v): &(&i64, &f64)| found.get(series).and_then(|of| of.get(*t)) != Some(*v);
            let lost = samples.iter().find(is_lost).map(|(t, _)| t / HOUR);
            assert_eq!(lost, None, "{series} at hour {}: {:?}", self.now() / HOUR, self.file);
        }
    }

    /// No block has a series for which all of it is too old. Blocks are deleted with a delay, which must be over.
    async fn check_gone(&mut self) {
        for _ in 0..4 {
            self.work().await;
            self.advance_model();
            self.place.now.fetch_add(DELAY.0, Ordering::SeqCst);
        }
        let metas = self.place.blocks().await.metas();
        let newest = metas.iter().map(|meta| meta.max_time).max().unwrap();
        for meta in metas {
            let source = self.place.bucket().source(meta.ulid);
            let opened = meta.clone();
            let has = move || {
                let block = block::Block::open_known(source, opened).unwrap();
                SERIES.map(|n| !block.postings(&[Matcher::equal("n", n)]).unwrap().is_empty())
            };
            let has = tokio::task::spawn_blocking(has).await.unwrap();
            for (index, retention) in self.file.retentions().into_iter().enumerate() {
                let is_expired = newest - meta.max_time >= retention;
                assert!(!(is_expired && has[index]), "{} in {meta:?}: {:?}", SERIES[index], self.file);
            }
        }
    }
}

async fn check_history(test: &str, enabled: bool) {
    let mut random = Random::new(seed(test));
    let mut file = File { enabled, retention: None, entries: Vec::new() };
    (0..3).for_each(|_| file.change(&mut random));
    let feature_from = random.index(STEPS / 3);
    let mut world = World {
        place: Place::new(),
        random,
        compactors: Vec::new(),
        turn: Arc::default(),
        has_feature: Arc::default(),
        file,
        has_file: true,
        told: Vec::new(),
        changed_at: 0,
        deleted: None,
    };
    world.compactors = Vec::from([0, 1].map(|number| world.start(number, world.place.bucket())));
    // The last steps are calm, so that each history has a check of what must be gone.
    for step in 0..STEPS + 4 {
        let hours = if step < STEPS { world.random.pick(&[1, 6, 6, 12, 23]) } else { 23 };
        world.pass(hours.max(if step == 0 { 6 } else { 0 })).await;
        if step == feature_from {
            world.has_feature.store(true, Ordering::SeqCst);
            world.changed_at = world.now();
        }
        if step < STEPS {
            world.disturb().await;
        } else if !std::mem::replace(&mut world.has_file, true) {
            world.place.tenants.set(Arc::new(world.file.parsed()));
            world.changed_at = world.now();
        }
        world.work().await;
        world.advance_model();
        if step > feature_from && world.changed_at + DAY <= world.now() {
            world.check_gone().await;
        }
        world.check_present().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn series_stay_and_go_as_the_model_says_with_tenants_off() {
    check_history("tenants off", false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn series_stay_and_go_as_the_model_says_with_tenants_on() {
    check_history("tenants on", true).await;
}
