//! Scrapers that respond, fail or hang.

use cluster::NodeId;
use target_status::{ActiveTarget, DroppedTarget};

use super::*;

enum Fake {
    Responds(TargetsSnapshot),
    Fails(&'static str),
    Hangs,
}

impl Fake {
    fn respond<T: Send + 'static>(&self, of: impl FnOnce(&TargetsSnapshot) -> T) -> RpcFuture<T> {
        match self {
            Fake::Responds(snapshot) => futures::future::ready(Ok(of(snapshot))).boxed(),
            Fake::Fails(why) => futures::future::ready(Err(RpcError((*why).to_owned()))).boxed(),
            Fake::Hangs => futures::future::pending().boxed(),
        }
    }
}

impl ScrapingNode for Fake {
    fn targets(&self, _: &[TenantId], _: TargetFilter, _: ReplyLimits) -> RpcFuture<TargetsSnapshot> {
        self.respond(TargetsSnapshot::clone)
    }

    fn scrape_pools(&self, _: &[TenantId]) -> RpcFuture<Vec<String>> {
        self.respond(|snapshot| snapshot.dropped_counts.keys().cloned().collect())
    }

    fn relabel_rules(&self, _: &[TenantId], scrape_pool: String) -> RpcFuture<Option<Vec<Rule>>> {
        self.respond(|snapshot| snapshot.dropped_counts.contains_key(&scrape_pool).then(Vec::new))
    }

    fn metadata(&self, _: &[TenantId], wanted: MetadataFilter, _: ReplyLimits) -> RpcFuture<Vec<TargetMetadata>> {
        self.respond(|_| vec![TargetMetadata { family: wanted.family.unwrap_or("f".to_owned()), ..Default::default() }])
    }

    fn next_scrape(&self, _: &[TenantId], request: NextScrapeRequest) -> RpcFuture<Option<NextScrape>> {
        self.respond(|snapshot| snapshot.dropped_counts.contains_key(&request.scrape_pool).then(NextScrape::default))
    }
}

struct Fakes(Vec<(&'static str, Arc<dyn ScrapingNode>)>);

impl ScrapingNodes for Fakes {
    fn scrapers(&self) -> Vec<(NodeId, Arc<dyn ScrapingNode>)> {
        self.0.iter().map(|(name, node)| (NodeId::new(name).unwrap(), node.clone())).collect()
    }
}

fn cluster(fakes: Vec<(&'static str, Fake)>) -> ClusterScrapers {
    let fakes = fakes.into_iter().map(|(name, fake)| (name, Arc::new(fake) as Arc<dyn ScrapingNode>)).collect();
    // Healthy fakes respond at once, however slow the host is.
    ClusterScrapers::new(Arc::new(Fakes(fakes))).with_timeout(Duration::from_millis(50))
}

fn with_targets(pool: &str, urls: &[&str]) -> Fake {
    let active = |url: &&str| ActiveTarget {
        scrape_pool: pool.to_owned(),
        scrape_url: (*url).to_owned(),
        ..ActiveTarget::default()
    };
    Fake::Responds(TargetsSnapshot {
        active: urls.iter().map(active).collect(),
        dropped: vec![DroppedTarget { scrape_pool: pool.to_owned(), ..DroppedTarget::default() }],
        dropped_counts: [(pool.to_owned(), 2), ("z".to_owned(), 1)].into(),
        ..TargetsSnapshot::default()
    })
}

fn shown(snapshot: &TargetsSnapshot) -> Vec<String> {
    snapshot.active.iter().map(|t| format!("{} {}", t.scrape_url, t.scraper.as_deref().unwrap_or("?"))).collect()
}

#[tokio::test]
async fn targets_of_all_scrapers_are_shown_with_the_scraper() {
    let all = cluster(vec![
        ("s1", with_targets("p", &["b", "d"])),
        ("s2", with_targets("p", &["a", "c"])),
        ("s3", with_targets("o", &["e"])),
    ]);
    let replies = all.targets(&[], TargetFilter::all(), ReplyLimits::default()).await;
    assert_eq!(shown(&replies.value), ["e s3", "a s2", "b s1", "c s2", "d s1"]);
    let counts: Vec<_> = replies.value.dropped_counts.iter().map(|(pool, n)| format!("{pool} {n}")).collect();
    assert_eq!(
        (counts.join(" "), replies.value.dropped.len(), replies.warnings.len()),
        ("o 2 p 4 z 3".to_owned(), 3, 0)
    );
    assert_eq!(all.scrape_pools(&[]).await, WithWarnings::from(["o", "p", "z"].map(str::to_owned).to_vec()));
    let families: Vec<_> = all
        .metadata(&[], MetadataFilter { family: Some("m".to_owned()), ..Default::default() }, ReplyLimits::default())
        .await
        .value
        .into_iter()
        .map(|m| m.family)
        .collect();
    assert_eq!(families, ["m", "m", "m"]);
    assert!(all.relabel_rules(&[], "o".to_owned()).await.value.is_some());
    let unknown = all.relabel_rules(&[], "nope".to_owned()).await;
    assert!(unknown.value.is_none() && unknown.warnings.is_empty());
}

#[tokio::test]
async fn scrapers_that_do_not_answer_are_reported() {
    let all = cluster(vec![
        ("s1", Fake::Fails("connection refused")),
        ("s2", with_targets("p", &["a"])),
        ("s3", Fake::Hangs),
        ("s4", Fake::Fails("starting")),
    ]);
    let replies = all.targets(&[], TargetFilter::all(), ReplyLimits::default()).await;
    assert_eq!(shown(&replies.value), ["a s2"]);
    assert_eq!(
        replies.warnings,
        [
            "scraper s1 did not respond, its targets may be missing: connection refused",
            "scraper s3 did not respond, its targets may be missing: no response within 50ms",
            "scraper s4 did not respond, its targets may be missing: starting",
        ]
    );
    assert_eq!(all.scrape_pools(&[]).await.warnings.len(), 3);
    // One is enough for what all know.
    assert!(all.relabel_rules(&[], "p".to_owned()).await.warnings.is_empty());
    assert_eq!(all.relabel_rules(&[], "nope".to_owned()).await.warnings.len(), 3);
    let none = cluster(Vec::new()).targets(&[], TargetFilter::all(), ReplyLimits::default()).await;
    assert_eq!(none.warnings, ["no scraper is up, so no targets are known"]);
}

#[tokio::test]
async fn the_next_scrape_comes_from_the_owner_of_the_target_whatever_the_others_do() {
    let request = NextScrapeRequest { scrape_pool: "p".to_owned(), ..NextScrapeRequest::default() };
    let others = || vec![("s1", Fake::Fails("too old")), ("s2", with_targets("o", &["a"]))];
    let mut all = others();
    all.extend([("s3", Fake::Hangs), ("s4", with_targets("p", &["b"]))]);
    assert_eq!(cluster(all).next_scrape(&[], request.clone()).await, Some(NextScrape::default()).into());
    let missing = cluster(others()).next_scrape(&[], request).await;
    assert_eq!(missing, WithWarnings { value: None, warnings: vec!["scraper s1: too old".to_owned()] });
}
