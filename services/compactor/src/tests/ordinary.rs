//! Random weeks of stops, sleep and copies without any mistake, beside a server without a removal delay.

use harness::{Random, seed};
use health::Severity;

use super::by_series::DAY;
use super::removals::{Server, Shape, days};
use super::*;

/// The delay, the range that announces a block, and the range that makes it due.
const WAIT_RANGES: usize = 12 + 2;

#[derive(Clone, Copy, Debug)]
enum Event {
    Restart,
    Stop {
        hours: i64,
    },
    Sleep {
        hours: i64,
    },
    /// The server continues in a copy whose note is a range older than its blocks.
    Copy,
}

async fn apply(server: &mut Server, event: Event) {
    match event {
        Event::Restart => server.restart().await,
        Event::Stop { hours } => {
            server.skip(hours);
            server.restart().await;
        }
        Event::Sleep { hours } => {
            server.skip(hours);
            server.work().await;
        }
        Event::Copy => {
            let key = Key::from(format!("closed/{CLUSTER}/removals.json"));
            let note = server.place.objects.get(&key).await.unwrap().bytes().await.unwrap();
            server.severities_during(2).await;
            server.place.objects.put(&key, note.into()).await.unwrap();
            server.restart().await;
        }
    }
}

/// The end of the oldest block. Newer blocks are all there, so it stands for the disk space.
async fn oldest(server: &Server) -> i64 {
    server.place.blocks().await.metas().iter().map(|meta| meta.max_time).min().unwrap()
}

async fn start(retention_days: i64, removal_delay: DurationMs) -> Server {
    let mut server = Server::new(Shape::OneProcess, &[]).await;
    server.policy = CompactorPolicy { retention: days(retention_days), removal_delay, merges: false, ..server.policy };
    server.restart().await;
    server
}

#[tokio::test(flavor = "multi_thread")]
async fn weeks_of_stops_sleep_and_copies_raise_no_alert_and_need_only_the_disk_that_the_stops_explain() {
    let mut random = Random::new(seed("ordinary weeks"));
    for retention_days in [1, 3] {
        let mut server = start(retention_days, DurationMs(DAY)).await;
        let mut undelayed = start(retention_days, DurationMs::ZERO).await;
        // The oldest block of `undelayed` after each range whose time counts for the delay.
        let mut history = Vec::new();
        let mut ranges_since_stop = 0;
        let mut events = Vec::new();
        let end = server.now() + 28 * DAY;
        while server.now() < end && events.len() < 16 {
            for _ in 0..random.pick(&[1, 4, 5, 16]) {
                let severities = server.severities_during(2).await;
                undelayed.severities_during(2).await;
                assert!(severities.iter().all(|one| *one == Severity::Info), "{:?}, {events:?}", server.problems());
                let on_time = oldest(&undelayed).await;
                history.push(on_time);
                ranges_since_stop += 1;
                let explained = if ranges_since_stop > WAIT_RANGES {
                    on_time - 2 * HOUR
                } else {
                    history.iter().rev().nth(WAIT_RANGES).copied().unwrap_or(0)
                };
                let kept = oldest(&server).await;
                assert!((explained..=on_time).contains(&kept), "{kept} in {explained}..={on_time}, {events:?}");
            }
            let hours = random.pick(&[2, 14, 16, 64, 160]);
            let event = random.pick(&[Event::Restart, Event::Stop { hours }, Event::Sleep { hours }, Event::Copy]);
            events.push(event);
            apply(&mut server, event).await;
            match event {
                Event::Copy => drop(undelayed.severities_during(2).await),
                Event::Restart | Event::Stop { .. } | Event::Sleep { .. } => apply(&mut undelayed, event).await,
            }
            if !matches!(event, Event::Restart) {
                ranges_since_stop = 0;
            }
        }
    }
}
