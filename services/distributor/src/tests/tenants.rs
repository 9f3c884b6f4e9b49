//! Rate, permits and memory of tenants.

use ::tenants::{TenantConfig, TenantLimits, Tenants, TenantsFile};
use model::TenantId;
use tenant_access::Caller;

use super::*;
use crate::{DistributorTenancy, Options};

/// The tenants `a` with this rate, and `b` without a limit.
pub(crate) fn two_tenants(max_samples_per_second: Option<u64>) -> Tenants {
    let limited = TenantConfig {
        limits: TenantLimits { max_samples_per_second, ..Default::default() },
        ..TenantConfig::default()
    };
    let tenants = [("a", limited), ("b", TenantConfig::default())].map(|(name, t)| (TenantId::new(name).unwrap(), t));
    Tenants::new(TenantsFile { enabled: true, tenants: tenants.into(), ..TenantsFile::default() })
}

/// A file with tenants off, and these `metric_relabel_configs`.
pub(crate) fn with_rules(rules: &str) -> Arc<TenantsFile> {
    Arc::new(config::tenants::parse_tenants(&format!("defaults: {{metric_relabel_configs: [{rules}]}}"), "").unwrap())
}

/// A distributor whose replica records the tenant of each batch, and replies after a permit of `may`.
fn recording(
    tenancy: DistributorTenancy,
    may: usize,
) -> (Arc<Distributor>, Arc<parking_lot::Mutex<Vec<String>>>, Arc<Semaphore>) {
    let seen = Arc::<parking_lot::Mutex<Vec<String>>>::default();
    let may = Arc::new(Semaphore::new(may));
    let record = seen.clone();
    let gate = may.clone();
    let push = move |_: GroupEntry, batch: Batch| -> RpcFuture<PushReply> {
        record.lock().push(batch.tenant().to_string());
        gate.clone().acquire_owned().map(|_| Ok(ACCEPTED)).boxed()
    };
    let writer = Arc::new(alone(Arc::new(PushOnly(push)), writer::Limits::default()));
    let limits = Limits { requests_max: 4, wait_max: LIMITS.wait_max, ..Limits::default() };
    (Distributor::with_options(writer, limits, Options::default(), tenancy, &Process::default()), seen, may)
}

async fn post_as(distributor: Arc<Distributor>, tenants: &[&str], samples: i64) -> (u16, Option<String>, String) {
    let body = Body::from(request(&Vec::from_iter(0..samples)));
    let request = Request::post("/api/v1/write").extension(Caller::for_tests(tenants, false)).body(body).unwrap();
    let response = distributor.router().oneshot(request).await.unwrap();
    let retry = response.headers().get(header::RETRY_AFTER).map(|v| v.to_str().unwrap().to_owned());
    let status = response.status().as_u16();
    (status, retry, String::from_utf8(to_bytes(response.into_body(), 10_000).await.unwrap().to_vec()).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_above_its_share_of_the_rate_is_rejected_until_the_limit_is_raised() {
    let tenants = two_tenants(Some(1));
    let (distributor, seen, _) =
        recording(DistributorTenancy { receivers: Arc::new(|| 10), ..DistributorTenancy::alone(tenants.clone()) }, 1);
    for _ in 0..2 {
        assert_eq!(post_as(distributor.clone(), &["a"], 5).await.0, 204);
    }
    let (status, retry, text) = post_as(distributor.clone(), &["a"], 1).await;
    let expected = "tenant \"a\" is above its max_samples_per_second of 1, of which this node admits 0.1\n";
    assert_eq!((status, text.as_str()), (503, expected));
    assert!((40..=50).contains(&retry.unwrap().parse::<u32>().unwrap()));
    assert_eq!(post_as(distributor.clone(), &["b"], 5).await.0, 204);
    assert_eq!(post_as(distributor.clone(), &["a", "b"], 5).await.0, 400);
    tenants.set(two_tenants(Some(100)).current());
    assert_eq!(post_as(distributor, &["a"], 5).await.0, 204);
    assert_eq!(*seen.lock(), ["a", "a", "b", "a"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_leaves_half_of_the_bucket_to_current_samples() {
    let v1: fn(i64) -> Vec<u8> = |offset| request(&[offset]);
    let v2: fn(i64) -> Vec<u8> = |offset| request_2(&["", "__name__", "m"], &[(&[1, 2], &[offset])]);
    for (message, body) in [("prometheus.WriteRequest", v1), ("io.prometheus.write.v2.Request", v2)] {
        // The bucket holds 7.5 samples.
        let tenancy =
            DistributorTenancy { receivers: Arc::new(|| 8), ..DistributorTenancy::alone(two_tenants(Some(1))) };
        let (distributor, _, _) = recording(tenancy.clone(), 1);
        let mut statuses = Vec::new();
        for (agent, offset) in [("late", -600_000); 8].into_iter().chain([("current", 0)]) {
            let request = Request::post("/api/v1/write")
                .header(header::CONTENT_TYPE, format!("application/x-protobuf;proto={message}"))
                .header(header::USER_AGENT, agent)
                .extension(Caller::for_tests(&["a"], false));
            let response = distributor.router().oneshot(request.body(Body::from(body(offset))).unwrap()).await;
            statuses.push(response.unwrap().status().as_u16());
        }
        assert_eq!((&statuses[..5], &statuses[7..]), (&[204; 5][..], &[503, 204][..]), "{message}");
        let tenant = TenantId::new("a").unwrap();
        let connections = tenancy.writes.connections(&tenant).into_iter();
        let mut reasons =
            Vec::from_iter(connections.map(|c| c.user_agent + " " + &c.last_refusal.unwrap_or_default().reason));
        reasons.sort();
        assert_eq!(reasons, ["current ", "late max_samples_per_second"]);
        assert!(tenancy.writes.report()[&tenant].lag >= Some(model::DurationMs::mins(10)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_that_floods_leaves_a_permit_to_others() {
    let (distributor, seen, may) = recording(DistributorTenancy::alone(two_tenants(None)), 0);
    let arrived = async |count| {
        while seen.lock().len() < count {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    let mut running = Vec::from([(); 3].map(|()| tokio::spawn(post_as(distributor.clone(), &["a"], 1))));
    arrived(3).await;
    assert_eq!(post_as(distributor.clone(), &["a"], 1).await.2, "too many write requests at once\n");
    running.push(tokio::spawn(post_as(distributor, &["b"], 1)));
    arrived(4).await;
    may.add_permits(1);
    for request in running {
        assert_eq!(request.await.unwrap().0, 204);
    }
}

#[tokio::test(start_paused = true)]
async fn a_tenant_leaves_a_quarter_of_the_memory_to_others_and_may_send_any_request() {
    let budget = limits::FairBudget::new(limits::Budget::new(MemoryPurpose::Writes, 1000), two_tenants(None));
    let [mut large, mut second, mut other] =
        ["a", "a", "b"].map(|name| budget.reservation(&TenantId::new(name).unwrap()));
    assert!(
        budget.grow_to(&mut large, 100, LIMITS.wait_max).await.is_ok()
            && budget.grow_to(&mut large, 5000, LIMITS.wait_max).await.is_ok()
    );
    assert!(budget.grow_to(&mut second, 1, LIMITS.wait_max).await.is_err());
    assert!(budget.grow_to(&mut other, 250, LIMITS.wait_max).await.is_ok());
}
