//! One Narthex sends its samples to another. Neither a kill nor a stop of either loses a sample.

use anyhow::{Result, anyhow, ensure};
use e2e::api::QueryData;
use e2e::cluster::{Cluster, PATIENCE};
use e2e::compare::{self, Order};
use e2e::narthex::{Server, Setup};
use e2e::wait;
use e2e::write::{self, Series};
use harness::now_ms;

const SERIES: i64 = 20;
const SAMPLES: i64 = 50;

/// Writes new samples of all series.
fn write(sender: &mut Server, start_ms: i64, round: i64) -> Result<()> {
    let one = |n: i64| {
        let first = round * SAMPLES;
        let samples = (first..first + SAMPLES).map(|i| (start_ms + i, i as f64)).collect();
        Series { samples, ..Series::new("sent", &[("n", &n.to_string())]) }
    };
    write::push(&mut sender.client, &(0..SERIES).map(one).collect::<Vec<_>>())
}

#[test]
fn a_restart_of_the_sender_or_the_receiver_loses_no_sample() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let receiving = Setup::narthex(&folder.path().join("receiver"))?;
    let address = receiving.address();
    let sending = Setup::narthex(&folder.path().join("sender"))?.with_config(&format!(
        "global: {{external_labels: {{from: sender}}}}\nremote_write:\n- url: http://{address}/api/v1/write\n  \
         queue_config: {{batch_send_deadline: 100ms, max_backoff: 200ms}}\n"
    ));
    let mut receiver = receiving.start()?;
    let mut sender = sending.start()?;
    let start_ms = now_ms();
    write(&mut sender, start_ms, 0)?;
    receiver.kill()?;
    write(&mut sender, start_ms, 1)?;
    // These samples are only in the sender's log.
    sender.kill()?;
    sender = sending.start()?;
    write(&mut sender, start_ms, 2)?;
    receiver = receiving.start()?;
    write(&mut sender, start_ms, 3)?;
    sender.stop()?;
    receiver.stop()?;
    (receiver, sender) = (receiving.start()?, sending.start()?);
    write(&mut sender, start_ms, 4)?;

    let at_ms = now_ms() + 1000;
    let sent = sender.query("sent[1h]", at_ms)?;
    let count: usize = sent.series().iter().map(|series| series.samples.len()).sum();
    ensure!(count == (SERIES * SAMPLES * 5) as usize, "the sender has {count} samples");
    wait::until_ok("all samples arrive", PATIENCE, || {
        let mut received = receiver.query("sent{from=\"sender\"}[1h]", at_ms)?;
        if let QueryData::Matrix(series) = &mut received {
            // The sender adds this label to what it sends.
            series.iter_mut().for_each(|series| drop(series.labels.remove("from")));
        }
        compare::difference(&sent, &received, Order::Free).map_or(Ok(()), |why| Err(anyhow!("{why}")))
    })?;
    sender.stop()?;
    receiver.stop()
}

#[test]
fn a_cluster_sends_all_samples_also_when_the_ingester_that_sends_is_lost() -> Result<()> {
    const ROUNDS: i64 = 40;
    let folder = tempfile::tempdir()?;
    let receiving = Setup::narthex(&folder.path().join("receiver"))?;
    let mut receiver = receiving.start()?;
    let mut cluster = Cluster::with_replication_factor(&folder.path().join("cluster"), 3)?;
    let address = receiving.address();
    let queue = "{batch_send_deadline: 100ms, max_backoff: 200ms}";
    cluster.config = format!("remote_write: [{{url: 'http://{address}/api/v1/write', queue_config: {queue}}}]\n");
    cluster.start_all()?;
    let sum = (0..ROUNDS).map(|round| (round * SERIES) as f64).sum::<f64>();
    for round in 0..ROUNDS {
        let at_ms = now_ms();
        let one =
            |n: i64| Series { samples: vec![(at_ms, round as f64)], ..Series::new("sent", &[("n", &n.to_string())]) };
        cluster.write("querier-1", &(0..SERIES).map(one).collect::<Vec<_>>())?;
        if round == ROUNDS / 2 {
            let sender = wait::until("an ingester sends", PATIENCE, || {
                let has_sent = |name: &&str| {
                    let sent = cluster.metric(name, "prometheus_remote_storage_samples_total").unwrap_or_default();
                    sent.iter().any(|samples| *samples > 0.0)
                };
                Ok(["ingester-1", "ingester-2", "ingester-3"].into_iter().find(has_sent))
            })?;
            cluster.kill(sender)?;
        }
    }
    wait::until_ok("all samples arrive", PATIENCE, || {
        let received = receiver.number("sum(sum_over_time(sent[1h]))", now_ms() + 1000)?;
        ensure!(received == sum, "{received} of {sum}");
        Ok(())
    })?;
    receiver.stop()
}
