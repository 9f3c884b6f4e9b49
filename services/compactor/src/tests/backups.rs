//! What the routes for backups list and serve.

use axum::body::{Body, to_bytes};
use axum::http::Request;
use bucket::TenantContents;
use tenant_access::Caller;
use tower::ServiceExt;

use super::lost_clusters::{Rulers, group};
use super::*;
use crate::BackupSource;

impl Place {
    async fn get(&self, tenant: &str, path: &str) -> (u16, Vec<u8>) {
        let rulers = Rulers::default();
        *rulers.groups.lock() = Some(vec![group("a")]);
        let source = BackupSource {
            blocks: Arc::new(Blocks::new(self.bucket())),
            map: self.map.subscribe(),
            control_plane: Box::new(rulers),
            complete_before: Box::new(|| Some(TimestampMs(8 * HOUR))),
            wall_clock: Arc::new(|| TimestampMs(9 * HOUR)),
            spreads_within: std::time::Duration::ZERO,
        };
        let request = Request::get(format!("/api/v1/backup{path}")).extension(Caller::for_tests(&[tenant], false));
        let routes = source
            .routes(self.tenants.clone(), crate::BackupMetrics::default(), |_| bucket::ServerRetention::default());
        let response = routes.oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
        (response.status().as_u16(), to_bytes(response.into_body(), 1 << 20).await.unwrap().to_vec())
    }

    /// The numbers of deletions of each block, of all deletions, and of rule groups.
    async fn contents(&self, tenant: &str) -> (Vec<usize>, usize, usize) {
        let mut response: serde_json::Value = serde_json::from_slice(&self.get(tenant, "").await.1).unwrap();
        let contents: TenantContents = serde_json::from_value(response["data"].take()).unwrap();
        let blocks = contents.blocks.iter().map(|block| block.deletions.len()).collect();
        (blocks, contents.deletions.values().flatten().count(), contents.rule_groups.len())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_is_listed_with_its_blocks_and_after_it_is_forgotten() {
    let mut place = Place::new();
    place.put(cut(0, 0)).await;
    place.put(cut(2, 0)).await;
    assert_eq!(place.get(TenantId::ANONYMOUS, "").await.0, 503, "it has no cluster map");
    place.map.send_replace(map_with(r#"{n="both"}"#, 0, 7));
    assert_eq!(place.contents(TenantId::ANONYMOUS).await, (vec![1, 1], 1, 1));
    assert_eq!(place.contents("other").await, (vec![], 0, 0));

    let (mut compactor, _) = place.compactor(place.bucket(), "a", policy());
    assert!(compactor.run_round().await.unwrap());
    assert_eq!(place.contents(TenantId::ANONYMOUS).await, (vec![0], 1, 1), "only the merged block");
    place.finish(&mut compactor).await;
    assert!(place.forgotten.lock().contains(&5));
    place.map.send_replace(imports::map_with_requests(&[]));
    assert_eq!(place.contents(TenantId::ANONYMOUS).await, (vec![0], 1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_gets_the_files_of_its_own_blocks_and_nothing_else() {
    let mut place = Place::new();
    place.tenant = "a".to_owned();
    let block = place.put(cut(0, 0)).await;
    place.bucket().mark_for_deletion(block, String::new(), 0).await.unwrap();
    let stored = place.objects.get(&Key::from(format!("{block}/chunks/000001"))).await.unwrap().bytes().await.unwrap();
    assert_eq!(place.get("a", &format!("/blocks/{block}/chunks/000001")).await, (200, stored.to_vec()));
    let (_, listed) = place.get("a", &format!("/blocks/{block}")).await;
    let listed: serde_json::Value = serde_json::from_slice(&listed).unwrap();
    assert_eq!(listed["data"]["chunks/000001"], stored.len());
    assert!(listed["data"].get("deletion-mark.json").is_none());
    for (tenant, path) in
        [("b", ""), ("b", "/index"), ("a", "/deletion-mark.json"), ("a", "/chunks/2"), ("a", "/..%2Fclosed")]
    {
        assert_eq!(place.get(tenant, &format!("/blocks/{block}{path}")).await.0, 404, "{tenant} {path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_marked_block_is_not_listed_and_recorded_removals_are() {
    let mut place = Place::new();
    let marked = place.put(cut(0, 0)).await;
    let kept = place.put(cut(2, 0)).await;
    place.map.send_replace(imports::map_with_requests(&[]));
    let cluster = place.map.borrow().cluster().unwrap().to_string();
    let mut expired = bucket::ExpiryTimes::default();
    expired.add(TenantId::ANONYMOUS, 7);
    place.bucket().set_expired(&cluster, &expired).await.unwrap();
    place.bucket().note_emptied(&cluster, marked).await.unwrap();
    place.bucket().mark_for_deletion(marked, String::new(), 0).await.unwrap();

    let data = async |path: &str| {
        serde_json::from_slice::<serde_json::Value>(&place.get(TenantId::ANONYMOUS, path).await.1).unwrap()["data"]
            .take()
    };
    let contents: TenantContents = serde_json::from_value(data("").await).unwrap();
    assert_eq!(Vec::from_iter(contents.blocks.iter().map(|block| block.meta.ulid)), [kept]);
    assert_eq!(contents.expired_before, Some(7));
    assert_eq!(data(&format!("/emptied/{marked}")).await, true);
    assert_eq!(data(&format!("/emptied/{kept}")).await, false);
}
