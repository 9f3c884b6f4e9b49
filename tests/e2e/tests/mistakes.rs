//! A mistake costs no history. Each seed makes a history of writes, deletions and backups, makes one mistake, corrects it,
//! and lets days pass.
//!
//! `NARTHEX_MISTAKE` names the mistake, or is `all`. With `NARTHEX_REMOVAL_DELAY=0s`, wrong retentions fail the test.

mod site;

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use e2e::write::Series;
use e2e::{api, peer};
use harness::Random;

use self::Mistake::*;
use self::site::{HOUR_MS, Shape, Site};

const DAY_MS: i64 = 24 * HOUR_MS;
const RETENTION: &str = "--storage.tsdb.retention.time=400d";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mistake {
    Nothing,
    ShortRetention,
    SmallSize,
    ShortRetentionInFile,
    ForgottenBucket,
    EmptyBucket,
    StaleBucket,
    /// The history is in the default bucket, and an object store is given for some hours.
    UnwantedMove,
    OldDirectory,
    ClonedDirectory,
    ClockAhead,
}

const ANYWHERE: [Mistake; 7] =
    [Nothing, ShortRetention, SmallSize, EmptyBucket, StaleBucket, OldDirectory, ClonedDirectory];

#[test]
fn a_mistake_costs_one_process_no_history() -> Result<()> {
    let own = [ShortRetentionInFile, ForgottenBucket, UnwantedMove, ClockAhead];
    run(Shape::OneProcess, &[&ANYWHERE[..], &own].concat())
}

#[test]
fn a_mistake_costs_a_cluster_no_history() -> Result<()> {
    run(Shape::Cluster, &ANYWHERE)
}

fn run(shape: Shape, mistakes: &[Mistake]) -> Result<()> {
    let Some(faketime) = peer::find("LIBFAKETIME")? else { return Ok(()) };
    let mut random = Random::new(harness::seed("mistakes"));
    let drawn = format!("{:?}", random.pick(mistakes));
    let name = harness::variable("NARTHEX_MISTAKE").unwrap_or(drawn);
    let chosen: Vec<_> = mistakes.iter().filter(|mistake| name == "all" || name == format!("{mistake:?}")).collect();
    ensure!(!chosen.is_empty(), "NARTHEX_MISTAKE is `all` or one of {mistakes:?}");
    let seed = random.bits();
    for mistake in chosen {
        let folder = tempfile::tempdir()?;
        let site = Site::new(shape, folder.path(), &faketime)?;
        let mut history = History { site, random: Random::new(seed), samples: BTreeSet::new(), mistake: *mistake };
        history.run().with_context(|| format!("NARTHEX_MISTAKE={mistake:?}\n{}", history.site.logs()))?;
    }
    Ok(())
}

struct History {
    site: Site,
    random: Random,
    /// The model: the label `n` and the time of each sample of `m`.
    samples: BTreeSet<(String, i64)>,
    mistake: Mistake,
}

impl History {
    fn run(&mut self) -> Result<()> {
        self.start_correctly()?;
        self.import()?;
        self.write()?;
        self.site.copy("old")?;
        self.close_ranges()?;
        self.delete()?;
        self.site.backup()?;

        // A mistake that nothing has reported is corrected too, so that the failure shows what it costs.
        let reported = self.make_mistake().with_context(|| format!("during the mistake\n{}", self.site.logs()));
        match (reported, self.correct()) {
            (Err(unreported), Err(lost)) => Err(lost.context(format!("{unreported:#}"))),
            (reported, corrected) => reported.and(corrected),
        }
    }

    fn correct(&mut self) -> Result<()> {
        self.start_correctly()?;
        self.write()?;
        self.check().context("after the correction")?;

        // The delay counts the time that the compactor runs, which a restart with another clock does not advance.
        self.site.removal_delay = Some("1s".to_owned());
        self.site.hours_ahead += 72;
        self.close_ranges()?;
        self.write()?;
        self.close_ranges()?;
        self.site.until_logged("closed ranges freed")?;
        self.site.until_expired(self.site.now_ms() - 400 * DAY_MS)?;
        self.samples.retain(|(n, _)| n != "expiring");
        self.start_correctly()?;
        self.check().context("days later")?;
        self.site.backup()?;
        match self.site.restore_into_new_process(RETENTION) {
            // A server rejects the block of the wrong time, and takes the others.
            Err(e) if self.mistake == ClockAhead && e.to_string().contains("reaches into the future") => {}
            restored => restored?,
        }
        // A backup may keep what has expired.
        self.site.delete(&format!("match[]={}", harness::percent("m{n='expiring'}")))?;
        self.check().context("in the backup")
    }

    fn make_mistake(&mut self) -> Result<()> {
        match self.mistake {
            Nothing => Ok(()),
            ShortRetention => self.shorten("--storage.tsdb.retention.time=40d"),
            SmallSize => self.shorten("--storage.tsdb.retention.size=1KB"),
            ShortRetentionInFile => {
                self.site.set_config("storage: {tsdb: {retention: {time: 40d}}}");
                self.shorten(RETENTION)
            }
            ForgottenBucket => self.use_bucket(None),
            EmptyBucket => self.use_bucket(Some("empty")),
            StaleBucket => self.use_bucket(Some("bucket-old")),
            UnwantedMove => {
                self.write()?;
                self.site.hours_ahead += 6;
                self.site.start(Some("empty"), RETENTION)?;
                self.check()?;
                self.site.until_logged("range closed")?;
                ensure!(!self.site.logs().contains("still being copied"), "the move is logged as a failure");
                self.site.until_problem("NarthexLocalBucket")
            }
            OldDirectory => {
                self.site.swap_directories("old")?;
                self.start_correctly()?;
                self.site.until_problem("NarthexDirectoryPutBack")
            }
            ClonedDirectory => {
                self.site.copy("clone")?;
                for _ in 0..2 {
                    self.start_correctly()?;
                    self.write()?;
                    self.site.swap_directories("clone")?;
                }
                self.close_ranges()?;
                self.site.swap_directories("clone")?;
                self.start_correctly()?;
                self.site.until_problem("NarthexRangeClosedTwice")
            }
            ClockAhead => {
                self.write()?;
                let right = self.site.hours_ahead;
                self.site.hours_ahead += 4 * 365 * 24;
                self.close_ranges()?;
                self.site.push(&[Series::new("ahead", &[]).with_sample(self.site.now_ms(), 1.0)])?;
                self.close_ranges()?;
                self.site.hours_ahead = right;
                self.site.until_problem("NarthexRemovalWaiting")
            }
        }
    }

    fn shorten(&mut self, retention: &str) -> Result<()> {
        self.site.start(Some("bucket"), retention)?;
        self.site.until_problem("NarthexRemovalWaiting")
    }

    /// Runs on another bucket while a range is due.
    fn use_bucket(&mut self, bucket: Option<&str>) -> Result<()> {
        self.write()?;
        self.site.hours_ahead += 6;
        self.site.start(bucket, RETENTION)?;
        self.write()?;
        self.site.until_problem("NarthexWrongBucket")?;
        let found = self.site.query("m[3y]")?;
        ensure!(!found.annotations.is_empty(), "an answer without history has no warning");
        ensure!(!self.site.problems("ingester")?.contains("the bucket cannot be used"), "it counts as unreachable");
        ensure!(!self.site.offers_backup()?, "a backup of the wrong bucket is offered");
        Ok(())
    }

    fn start_correctly(&mut self) -> Result<()> {
        self.site.set_config("global: {}");
        self.site.start((self.mistake != UnwantedMove).then_some("bucket"), RETENTION)
    }

    fn close_ranges(&mut self) -> Result<()> {
        self.site.hours_ahead += 6;
        self.start_correctly()?;
        self.site.until_logged("range closed")
    }

    fn import(&mut self) -> Result<()> {
        let now_ms = self.site.now_ms() / 1000 * 1000;
        self.samples.insert(("expiring".to_owned(), now_ms - 398 * DAY_MS - 12 * HOUR_MS));
        for days in [self.random.between(200, 300), self.random.between(50, 100), self.random.between(3, 9)] {
            self.samples.extend(["a", "b"].map(|n| (n.to_owned(), now_ms - days * DAY_MS)));
        }
        let lines = self.samples.iter().map(|(n, at_ms)| format!("m{{n=\"{n}\"}} 1 {}\n", at_ms / 1000));
        self.site.import(&(lines.collect::<String>() + "# EOF\n"))
    }

    fn write(&mut self) -> Result<()> {
        let at_ms = self.site.now_ms() - self.random.between(0, 60_000);
        self.samples.extend(["a", "b"].map(|n| (n.to_owned(), at_ms)));
        self.site.push(&["a", "b"].map(|n| Series::new("m", &[("n", n)]).with_sample(at_ms, 1.0)))
    }

    fn delete(&mut self) -> Result<()> {
        let deleted = self.random.pick(&["a", "b"]);
        let end_ms = self.site.now_ms() - self.random.pick(&[HOUR_MS, 20 * DAY_MS, 150 * DAY_MS]);
        self.samples.retain(|(n, at_ms)| n != deleted || *at_ms > end_ms);
        let selector = harness::percent(&format!("m{{n='{deleted}'}}"));
        self.site.delete(&format!("match[]={selector}&end={}", api::seconds(end_ms)))
    }

    /// Compares all samples with the model.
    fn check(&self) -> Result<()> {
        let has_gap = matches!(self.mistake, OldDirectory | ClonedDirectory);
        site::until("the samples are those of the model", || {
            let found = self.site.query("m[3y]")?;
            let series = found.result.series().iter();
            let samples: BTreeSet<_> =
                series.flat_map(|s| s.samples.iter().map(|(at_ms, _)| (s.labels["n"].clone(), *at_ms))).collect();
            ensure!(
                samples == self.samples,
                "missing {:?}, back {:?}",
                &self.samples - &samples,
                &samples - &self.samples
            );
            ensure!(found.annotations.iter().all(|text| has_gap && text.contains("lost")), "{:?}", found.annotations);
            Ok(())
        })
    }
}
