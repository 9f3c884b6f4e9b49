//! Makes each call, and compares requests and responses.

use std::sync::Arc;
use std::time::Duration;

use cluster::{GenerationNumber, Role};
use futures::StreamExt;
use model::{ExemplarSeries, SeriesId, TimestampMs};
use replication::replica::{ListReply, NotNow, PushReply, ReadReply, SealReply};
use role_api::{FetchRequest, Member, RpcError, ScrapingNode, ScrapingNodes as _, Store, Stores as _};
use storage::SelectError;
use target_status::{ActiveTarget, TargetFilter, TargetsSnapshot};

use super::support::{
    Fake, TestCluster, TestNode, batch, cardinality, comparable, connections, exemplars, group_of_a, held,
    label_request, member_at, metadata, replica, select_request, series, vouched,
};
use crate::Limits;

#[tokio::test]
async fn pushes_and_replies_arrive_unchanged() {
    let fake = Arc::new(Fake::default());
    let node = TestNode::plain(&fake);
    let (member, entry) = member_at(&node.address, Limits::default());
    let replies = [
        PushReply::Ok(GenerationNumber(1)),
        PushReply::Stale(entry.clone()),
        PushReply::NotNow(NotNow::NoMember),
        PushReply::NotNow(NotNow::Unfilled),
        PushReply::NotNow(NotNow::Unavailable),
        PushReply::NotNow(NotNow::Moved),
        PushReply::NotNow(NotNow::SubstituteFull),
        PushReply::Sealed(TimestampMs(7_200_000)),
        PushReply::Need((0..50_000).map(SeriesId).collect()),
        PushReply::Full { limit_bytes: 1 << 26 },
        PushReply::Limited { ids: vec![model::SeriesId(7)], why: "too many".to_owned() },
    ];
    for (seq, reply) in (0..).zip(&replies) {
        fake.push_replies.lock().push_back(reply.clone());
        // Batches from a few bytes to nearly the limit.
        let batch = batch(seq, if seq == 1 { 100_000 } else { 3 });
        assert_eq!(member.push(entry.clone(), batch.clone()).await.as_ref(), Ok(reply));
        assert_eq!(fake.pushed.lock().pop(), Some((entry.clone(), batch.bytes().clone())));
    }
    // A failed call is reported with the name of the member and the reason.
    fake.push_replies.lock().push_back(PushReply::Full { limit_bytes: 0 });
    let Err(RpcError(why)) = member.push(entry, batch(9, 3)).await else { panic!("the log is closed") };
    assert_eq!(why, format!("a at {}: the log is closed", node.address));
}

#[tokio::test]
async fn requests_of_members_arrive_unchanged() {
    let fake = Arc::new(Fake::default());
    let node = TestNode::plain(&fake);
    let (far, entry) = member_at(&node.address, Limits::default());
    let near = Fake::default();
    let puller = replica("b", 1);
    for after in [0, 5] {
        let here = near.list(puller.clone(), entry.clone(), after).await;
        assert_eq!(far.list(puller.clone(), entry.clone(), after).await, here);
    }
    assert_eq!(far.list(puller.clone(), entry.clone(), 0).await, Ok(ListReply::Truncated));
    near.requests.lock().push(fake.requests.lock().last().unwrap().clone());
    for start in [0, 1, 2].map(TimestampMs) {
        let here: Result<SealReply, _> = near.seal(entry.clone(), start).await;
        assert_eq!(far.seal(entry.clone(), start).await, here);
    }
    let here = near.snapshot(entry.clone()).await;
    assert_eq!(far.snapshot(entry.clone()).await, here);
    for first in [0, 40] {
        let group = entry.id();
        let fetch =
            FetchRequest { group, positions: (first..first + 9).collect(), define: vec![SeriesId(1), SeriesId(2)] };
        let here = near.fetch(fetch.clone()).await.unwrap();
        let there = far.fetch(fetch).await.unwrap();
        let bytes = |batches: &[batch::Batch]| batches.iter().map(|b| b.bytes().clone()).collect::<Vec<_>>();
        let all = |fetched: Option<role_api::FetchReply>| fetched.map(|f| (bytes(&f.batches), bytes(&f.definitions)));
        assert_eq!(all(there), all(here));
    }
    assert_eq!(*fake.requests.lock(), *near.requests.lock());
}

#[tokio::test]
async fn requests_of_readers_arrive_unchanged() {
    let values = (0..30_000).map(|n| format!("value number {n} of a label")).collect();
    let own = || Fake { exemplars: vec![exemplars(3), exemplars(0)], ..Fake::default() };
    let all = vec![exemplars(3_000), ExemplarSeries { labels: super::support::labels("x"), ..exemplars(1) }];
    let fake = Arc::new(Fake { values, exemplars: all.clone(), ..own() });
    let batches = [
        series(1, &[&[100, 200, 0], &[], &[50]]),
        // A series larger than a fragment, and one much larger than an HTTP/2 frame.
        series(10, &[&[200_000; 11], &[10], &[1_500_000]]),
        Vec::new(),
        series(20, &vec![&[1usize][..]; 20_000]),
    ];
    *fake.series.lock() = batches.iter().cloned().map(Ok).collect();
    let node = TestNode::plain(&fake);
    let (far, entry) = member_at(&node.address, Limits::default());

    let selected = far.select(entry.clone(), select_request()).await.unwrap();
    assert_eq!(selected.reply, held());
    let came: Vec<_> = selected.series.map(Result::unwrap).collect().await;
    assert_eq!(comparable(&came.concat()), comparable(&batches.concat()));
    assert_eq!(fake.requests.lock().pop(), Some(format!("select {entry:?} {:?}", select_request())));

    let alone = far.select_alone(entry.clone(), select_request()).await.unwrap();
    assert_eq!((alone.reply, alone.vouched), (held(), vouched(&entry)));
    assert_eq!(fake.requests.lock().pop(), Some(format!("select alone {entry:?} {:?}", select_request())));
    for after in [0, 9] {
        let here = fake.vouch(entry.clone(), select_request().range, after).await;
        assert_eq!(far.vouch(entry.clone(), select_request().range, after).await, here);
    }

    let mut limited = label_request();
    limited.query.limit = Some(7);
    let labelled = far.labels(entry.clone(), limited.clone()).await.unwrap();
    assert_eq!((labelled.reply, &labelled.values), (ReadReply::Stale(entry.clone()), &fake.values));
    assert_eq!(fake.requests.lock().pop(), Some(format!("labels {entry:?} {limited:?}")));

    let query = label_request().query;
    let came = far.exemplars(query.tenant.clone(), query.range, query.matcher_sets.clone()).await.unwrap();
    assert_eq!(came, all);
    assert_eq!(far.metadata(query.tenant.clone()).await, Ok(metadata()));
    assert_eq!(far.cardinality(query.tenant).await, Ok(cardinality()));
}

#[tokio::test]
async fn the_matchers_of_a_join_reach_ingesters_and_stores_unless_they_are_long() {
    let fake = Arc::new(Fake::default());
    let ingester = TestNode::plain(&fake);
    let (member, entry) = member_at(&ingester.address, Limits::default());
    let store_node = TestNode::start(&replica("s", 1), &fake, None, None, None);
    let mut cluster = TestCluster::new();
    cluster.join("s", Role::Store, &store_node.address);
    let (found, _map) = connections(cluster.map(), Limits::default());
    let (_, store) = found.stores().remove(0);
    for (pattern, arrives) in [("a".to_owned(), true), ("(a|b)".to_owned(), true), ("a".repeat(70_000), false)] {
        let narrowed_by = vec![model::Matcher::new("namespace", model::MatchOp::Regex, &pattern).unwrap()];
        let narrowed = storage::SelectRequest { narrowed_by, ..select_request() };
        member.select(entry.clone(), narrowed.clone()).await.unwrap();
        member.select_alone(entry.clone(), narrowed.clone()).await.unwrap();
        store.select(vec![1], narrowed.clone()).await.unwrap();
        let round = [select_request(), narrowed].map(|request| member.select_small(entry.clone(), request));
        futures::future::try_join_all(round).await.unwrap();
        let requests = std::mem::take(&mut *fake.requests.lock());
        let are_narrowed = Vec::from_iter(requests.iter().map(|request| request.contains("namespace")));
        assert_eq!(are_narrowed, [arrives, arrives, arrives, false, arrives], "{pattern:.9}");
    }
}

#[tokio::test]
async fn errors_within_a_stream_reach_the_reader() {
    for error in [
        SelectError::TooManySeries { limit: 7 },
        SelectError::Unreadable { what: "block 1".into(), reason: "checksum".into() },
        SelectError::Unavailable("the head".into()),
    ] {
        let fake = Arc::new(Fake::default());
        *fake.series.lock() = vec![Ok(series(1, &[&[10]])), Err(error.clone()), Ok(series(2, &[&[10]]))];
        let node = TestNode::plain(&fake);
        let (far, entry) = member_at(&node.address, Limits::default());
        let selected = far.select(entry, select_request()).await.unwrap();
        let came: Vec<_> = selected.series.collect().await;
        assert_eq!(came.len(), 2, "the stream ends after an error");
        assert_eq!(came[1].as_ref().unwrap_err().to_string(), error.to_string());
        assert_eq!(came[1].as_ref().unwrap_err().class(), error.class());
    }
}

#[tokio::test]
async fn remote_stores_and_scrapers_answer_like_local_ones() {
    // Their JSON takes several pieces.
    let target = |n: i32| ActiveTarget { scrape_url: format!("http://ä:{n}/"), ..ActiveTarget::default() };
    let targets = TargetsSnapshot { active: (0..3_000).map(target).collect(), ..TargetsSnapshot::default() };
    let fake = Arc::new(Fake { values: vec!["a".into(), "b".into()], targets, ..Fake::default() });
    *fake.series.lock() = vec![Ok(series(1, &[&[100], &[200]]))];
    let node = TestNode::start(&replica("s", 1), &fake, None, None, None);
    let mut cluster = TestCluster::new();
    cluster.join("s", Role::Store, &node.address);
    let (found, map_sender) = connections(cluster.map(), Limits::default());
    let stores = found.stores();
    let [(name, store)] = &stores[..] else { panic!("one store") };
    assert_eq!(name.as_str(), "s");

    let blocks = vec![1, u128::MAX];
    let selected = store.select(blocks.clone(), select_request()).await.unwrap();
    assert_eq!(selected.served, blocks);
    let came: Vec<_> = selected.series.map(Result::unwrap).collect().await;
    assert_eq!(comparable(&came.concat()), comparable(&series(1, &[&[100], &[200]])));
    let near: &dyn Store = &*fake;
    let mut limited = label_request();
    limited.query.limit = Some(3);
    let labels = store.labels(blocks.clone(), limited.clone()).await;
    let received = fake.requests.lock().last().cloned();
    assert_eq!(labels, near.labels(blocks, limited).await);
    assert_eq!(received, fake.requests.lock().last().cloned());
    let tenant = select_request().tenant;
    assert_eq!(store.manifest(tenant.clone(), "m".into()).await, near.manifest(tenant.clone(), "m".into()).await);
    let one = ("m".to_owned(), near.manifest(tenant.clone(), "m".into()).await.unwrap());
    assert_eq!(store.manifests(tenant.clone(), vec!["none".into(), "m".into()]).await, Ok(vec![one]));
    let none = store.manifest(tenant.clone(), "none".into()).await.unwrap_err();
    assert!(none.0.contains("there is no such manifest"), "{none}");
    let range = select_request().range;
    let index = store.index(tenant.clone(), range).await.unwrap();
    assert_eq!((index.age, &index), (Duration::from_millis(1234), &near.index(tenant, range).await.unwrap()));

    // The same process, now registered as a scraper.
    let mut cluster = TestCluster::new();
    cluster.join("s", Role::Scraper, &node.address);
    map_sender.send_replace(cluster.map());
    let scrapers = found.scrapers();
    let [(_, scraper)] = &scrapers[..] else { panic!("one scraper") };
    let tenants = &[model::TenantId::new("t").unwrap()];
    let dropped_selection =
        target_status::DroppedSelection { search: "s".into(), terms: "[]".into(), limit: Some(0), by_labels: true };
    let wanted = TargetFilter {
        health: "up".into(),
        without_discovered_labels: true,
        dropped_selection,
        ..TargetFilter::new("a b".into(), "active")
    };
    assert_eq!(scraper.targets(tenants, wanted.clone(), Default::default()).await.unwrap(), fake.targets);
    assert_eq!(*fake.requests.lock().last().unwrap(), format!("targets {wanted:?}"));
    assert_eq!(scraper.scrape_pools(tenants).await.unwrap(), ["a", "b"]);
    assert_eq!(fake.requests.lock().last().unwrap(), "scrape pools of t");
    assert!(scraper.relabel_rules(tenants, "a".into()).await.unwrap().is_some());
    assert!(scraper.relabel_rules(tenants, "c".into()).await.unwrap().is_none());
    let near: &dyn ScrapingNode = &*fake;
    let wanted = target_status::MetadataFilter { family: None, match_target: Some("{a='b'}".into()), limit: Some(3) };
    assert_eq!(
        near.metadata(tenants, wanted.clone(), Default::default()).await,
        scraper.metadata(tenants, wanted.clone(), Default::default()).await
    );
    assert_eq!(*fake.requests.lock().last().unwrap(), format!("metadata of targets {wanted:?}"));
    let request = target_status::NextScrapeRequest { labels: [("a".into(), "b".into())].into(), ..Default::default() };
    assert_eq!(scraper.next_scrape(tenants, request.clone()).await.unwrap().unwrap().labels, request.labels);
}

#[tokio::test]
async fn entries_are_sent_until_the_receiver_knows_them() {
    let fake = Arc::new(Fake::default());
    let mut node = TestNode::plain(&fake);
    let (member, entry) = member_at(&node.address, Limits::default());
    let ok = Ok(PushReply::Ok(GenerationNumber(1)));
    for seq in 0..3 {
        assert_eq!(member.push(entry.clone(), batch(seq, 3)).await, ok);
    }
    // It is restarted with the same directory and has no state.
    let address = node.address.clone();
    node.kill();
    let _again = TestNode::start(&replica("a", 1), &fake, Some(&address), None, None);
    super::support::push_until_response(&*member, &entry).await;
    assert!(fake.pushed.lock().iter().all(|(came, _)| *came == entry));
    let (_, another) = group_of_a("elsewhere:1");
    assert_eq!(another, entry, "an equal entry that is another allocation");
    assert_eq!(member.push(another, batch(9, 3)).await, ok);
}

#[tokio::test]
async fn the_status_of_remote_write_arrives_unchanged() {
    let node = TestNode::plain(&Arc::new(Fake::default()));
    let (member, entry) = member_at(&node.address, Limits::default());
    let own = entry.newest().members[0].replica.clone();
    let name = "name".to_owned();
    let url = "http://store".to_owned();
    let sent = [(own.clone(), 7)].into();
    let since = TimestampMs(2);
    let entries = vec![role_api::SentProgress { name, url, index: 1, since, is_in_copy: true, sent, shards: 4 }];
    let steady_since = Some(TimestampMs(3));
    let status = role_api::SendingStatus { member: own, steady_since, abstains: true, entries };
    assert_eq!(member.sending(status.clone()).await, Ok(status));
}

#[tokio::test]
async fn small_selections_that_begin_together_share_one_call() {
    // Selections, the size of their chunk, and the calls `SelectMany` and `Select`.
    for (count, chunk_bytes, expected) in [(5, 100, (1, 0)), (1, 100, (1, 0)), (20, 100, (2, 0)), (3, 200_000, (1, 3))]
    {
        let sent = series(1, &[&[chunk_bytes], &[7]]);
        let fake = Arc::new(Fake::default());
        *fake.series.lock() = vec![Ok(sent.clone())];
        let node = TestNode::plain(&fake);
        let (member, entry) = member_at(&node.address, Limits::default());
        let select = async |whole| {
            let labels = storage::WantedLabels::Named { names: Vec::new(), whole };
            let request = storage::SelectRequest { labels, ..select_request() };
            let selected = member.select_small(entry.clone(), request).await.unwrap();
            let found = selected.series.map(Result::unwrap).concat().await;
            assert_eq!(selected.reply, held());
            assert!(found.iter().map(|series| &series.chunks).eq(sent.iter().map(|series| &series.chunks)));
            let labelled = found.iter().filter(|series| series.labels.get("job").is_some()).count();
            assert_eq!(labelled, whole, "each gets its own response");
        };
        futures::stream::iter(0..count).map(|number| select(number % 3)).buffered(count).count().await;
        let calls = |method| node.calls.lock().iter().filter(|called| *called == method).count();
        assert_eq!((calls("SelectMany"), calls("Select")), expected, "{count} of {chunk_bytes} bytes");
    }
}

#[tokio::test]
async fn selections_with_large_matchers_fail_no_round() {
    let fake = Arc::new(Fake::default());
    let node = TestNode::plain(&fake);
    let (member, entry) = member_at(&node.address, Limits::default());
    let select = |value_bytes: usize| {
        let matchers = vec![model::Matcher::equal("job", &"x".repeat(value_bytes))];
        member.select_small(entry.clone(), storage::SelectRequest { matchers, ..select_request() })
    };
    let selections = futures::stream::iter([1].into_iter().chain([500_000; 9])).map(select).buffered(10);
    assert_eq!(selections.map(|selected| selected.unwrap().reply).collect::<Vec<_>>().await, vec![held(); 10]);
    assert_eq!(node.calls.lock().iter().filter(|called| *called == "Select").count(), 9);
}

#[tokio::test]
async fn a_voucher_names_the_cluster_map_of_its_member() {
    use role_api::Members;

    let (map, _) = group_of_a("127.0.0.1:1");
    let of_member = tokio::sync::watch::channel(map.clone()).1;
    let node = TestNode::start(&replica("a", 1), &Arc::default(), None, None, Some(of_member));
    let (own_map, entry) = group_of_a(&node.address);
    let (connections, _map) = connections(own_map, Limits::default());
    connections.member(&replica("a", 1)).unwrap().vouch(entry, select_request().range, 0).await.unwrap();
    assert_eq!(connections.newest_map().unwrap().version, map.version());
}

#[tokio::test]
async fn batches_of_one_call_are_answered_each() {
    let node = TestNode::plain(&Arc::default());
    let (member, entry) = member_at(&node.address, Limits::default());
    let mut bytes = Vec::new();
    batch::Batch::join(batch::BatchHeader { group: 9, generation: 1, writer: 7, seq: 2 }, &[batch(2, 1)], &mut bytes);
    let batches = vec![batch(1, 1), batch::Batch::parse(bytes.into()).unwrap(), batch(3, 1)];
    let ok = |seq| Some(PushReply::Ok(GenerationNumber(seq)));
    assert_eq!(member.push_many(entry, batches).await, Ok(vec![ok(1), None, ok(3)]));
    assert_eq!(*node.calls.lock(), ["PushMany"]);
}

#[tokio::test]
async fn validations_share_a_call() {
    let node = TestNode::plain(&Arc::default());
    let (member, entry) = member_at(&node.address, Limits::default());
    let validate = async |position| {
        let storage::SelectRequest { tenant, range, .. } = select_request();
        let since = vec![storage::WalMark { replica: 1, run: 1, position }];
        let reply = member.changes(entry.clone(), role_api::ChangesRequest { tenant, range, since, cut: None }).await;
        assert_eq!(reply.unwrap().unwrap().head.mark.position, position);
    };
    tokio::join!(validate(1), validate(2));
    assert_eq!(*node.calls.lock(), ["ChangesMany"]);
}
