//! Counts the requests for block lists.

use cluster::{ClusterCommand, Feature};
use storage::BLOCK_LIST_SHARED_FOR;

use super::*;

const OLD: TimeRange = TimeRange { mint: TimestampMs(BASE - 10 * HOUR), maxt: TimestampMs(BASE - 9 * HOUR) };

fn import(fake: &Fake, series: u128, range: TimeRange) -> u128 {
    let held = Held::from([(series, BTreeSet::from([range.mint.0]))]);
    fake.fake_cluster.lock().add_block(BlockState { held, origin: None, range, sources: vec![], corrupt: false })
}

#[tokio::test(start_paused = true)]
async fn queries_share_a_block_list_until_it_expires_or_the_map_changes() {
    let fake = plain(|_| {});
    import(&fake, 1, OLD);
    import(&fake, 2, span(OLD.maxt.0, OLD.maxt.0 + 1000));
    let (cluster, _, sender) = cluster(&fake, fake.fake_cluster.lock().map());
    let series = async |range| Vec::from_iter(read(&cluster, request(range)).await.unwrap().0.into_keys());
    assert_eq!(series(OLD).await, [1]);
    assert_eq!(calls(&fake, "blocks"), 1, "a block beside the range is not read");
    assert_eq!(series(span(OLD.mint.0 - 1000, OLD.maxt.0 + 1000)).await, [1, 2]);
    assert_eq!(calls(&fake, "index"), 1);

    import(&fake, 3, OLD);
    tokio::time::sleep(BLOCK_LIST_SHARED_FOR).await;
    assert_eq!(series(OLD).await, [1, 3]);

    import(&fake, 4, OLD);
    let seen = fake.fake_cluster.lock().map().version();
    fake.fake_cluster.lock().decide(&ClusterCommand::EnableFeature { feature: Feature::Takeover, seen });
    sender.send_replace(fake.fake_cluster.lock().map());
    assert_eq!(series(OLD).await, [1, 3, 4]);

    let earlier = span(OLD.mint.0 - 5 * HOUR, OLD.mint.0 - 4 * HOUR);
    import(&fake, 5, earlier);
    assert_eq!(series(earlier).await, [5]);
    assert_eq!(calls(&fake, "index"), 4);
}

#[tokio::test(start_paused = true)]
async fn a_failed_read_ends_the_sharing() {
    let fake = plain(|_| {});
    let block = import(&fake, 1, OLD);
    let (cluster, _, _sender) = cluster(&fake, fake.fake_cluster.lock().map());
    let warnings = async || read(&cluster, request(OLD)).await.unwrap().1.len();
    assert_eq!(warnings().await, 0);
    fake.fake_cluster.lock().blocks.remove(&block);
    assert_eq!([warnings().await, warnings().await], [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_shared_list_that_has_become_too_old_is_requested_again() {
    let age = ReadTimeouts::default().index_age_max - BLOCK_LIST_SHARED_FOR / 4;
    let fake = plain(|fake_cluster| fake_cluster.stores.values_mut().for_each(|store| store.index_age = age));
    let (cluster, _, _sender) = cluster(&fake, fake.fake_cluster.lock().map());
    for expected in [1, 2] {
        assert_eq!(read(&cluster, request(OLD)).await.unwrap().1, Vec::<String>::new());
        assert_eq!(calls(&fake, "index"), expected);
        tokio::time::sleep(BLOCK_LIST_SHARED_FOR / 2).await;
    }
}

#[tokio::test(start_paused = true)]
async fn recent_queries_see_an_import_once_its_command_has_waited() {
    for fault_before in [Fault::None, Fault::Fails] {
        let fake = plain(|_| {});
        let set_stores = |fault| fake.fake_cluster.lock().stores.values_mut().for_each(|store| store.fault = fault);
        let (cluster, _, _sender) = cluster(&fake, fake.fake_cluster.lock().map());
        let has_import = async || read(&cluster, request(RECENT)).await.unwrap().0.contains_key(&u128::MAX);
        set_stores(fault_before);
        assert!(!has_import().await);
        set_stores(Fault::None);
        import(&fake, u128::MAX, span(NOW - HOUR, NOW - HOUR + 1));
        tokio::time::sleep(BLOCK_LIST_SHARED_FOR).await;
        assert!(has_import().await);
    }
}

#[tokio::test(start_paused = true)]
async fn hung_stores_delay_one_recent_query_in_ten_seconds() {
    let fake = plain(|cluster| cluster.stores.values_mut().for_each(|store| store.fault = Fault::NeverResponds));
    let (cluster, _, _sender) = cluster(&fake, fake.fake_cluster.lock().map());
    let mut delayed = Vec::new();
    for _ in 0..5 {
        let began = tokio::time::Instant::now();
        read(&cluster, request(RECENT)).await.unwrap();
        delayed.push(began.elapsed() >= Duration::from_secs(1));
        tokio::time::sleep(Duration::from_secs(3)).await;
    }
    assert_eq!(delayed, [true, false, false, false, true]);
}
