use tokio::time::advance;

use super::*;

fn tenant(name: &str) -> TenantId {
    TenantId::new(name).unwrap()
}

fn client(agent: impl ToString) -> RequestClient {
    RequestClient { address: Some([10, 0, 0, 1].into()), user_agent: Some(agent.to_string()), token: None }
}

#[tokio::test(start_paused = true)]
async fn a_report_has_the_recent_rate_and_lag() {
    let table = WriteTable::default();
    let a = tenant("a");
    for second in 0..300 {
        table.record_stored(&a, &client("x"), if second < 100 { 1000 } else { 10 });
        table.record_lag(&a, DurationMs::secs(300 - second));
        advance(Duration::from_secs(1)).await;
    }
    table.record_rejected(&tenant("b"), &client("x"), "removed_token", "");
    let lag = Some(DurationMs::secs(5));
    let writes = TenantWrites { idle: DurationMs::secs(1), lag, samples_per_second: 10.0, ..TenantWrites::default() };
    assert_eq!(table.report(), WriteReport::from([(a.clone(), writes)]));
    assert_eq!(table.connections(&a)[0].samples_per_second, 10.0);
    advance(Duration::from_secs(29)).await;
    assert_eq!(table.report()[&a], TenantWrites { idle: DurationMs::secs(30), ..TenantWrites::default() });
}

#[tokio::test(start_paused = true)]
async fn a_report_has_a_tenant_whose_only_write_found_the_storage_unavailable() {
    let table = WriteTable::default();
    table.record_unavailable(&tenant("a"), &client("x"));
    advance(Duration::from_secs(2)).await;
    let expected =
        TenantWrites { idle: NEVER_ACTIVE, unavailable_age: Some(DurationMs::secs(2)), ..Default::default() };
    assert_eq!(table.report()[&tenant("a")], expected);
}

#[tokio::test(start_paused = true)]
async fn a_full_table_sums_the_rest_and_has_room_for_other_tenants() {
    let table = WriteTable::default();
    let fill = |name, count| {
        for agent in 0..count {
            table.record_stored(&tenant(name), &client(agent), 5);
        }
        table.connections(&tenant(name))
    };
    let rows = fill("a", 10_100);
    assert_eq!(rows.len(), 10_001);
    assert_eq!(rows.iter().find(|row| row.address.is_empty()).unwrap().samples_per_second, 100.0);
    assert_eq!(fill("b", 50).len(), 21);
    advance(IDLE_MAX).await;
    assert_eq!((fill("a", 0).len(), fill("b", 50).len()), (0, 50));
}

#[tokio::test(start_paused = true)]
async fn throttling_that_lasts_is_a_problem_which_names_the_connections() {
    let table = WriteTable::default();
    let a = tenant("a");
    let problems = || table.problems(&TenantsFile::default());
    let throttle = async |minutes| {
        for _ in 0..minutes {
            table.record_stored(&a, &client("unhindered"), 1000);
            for samples in 1..=4 {
                table.record_stored(&a, &client(samples), samples);
                table.record_rejected(&a, &client(samples), THROTTLED, "");
            }
            advance(Duration::from_secs(60)).await;
        }
        problems().pop().map(|problem| problem.severity)
    };
    assert_eq!(throttle(1).await, None);
    assert_eq!(throttle(14).await, Some(Severity::Info));
    assert_eq!(throttle(1).await, Some(Severity::Warning));
    assert!(problems()[0].description.ends_with(": 10.0.0.1 (4), 10.0.0.1 (3), 10.0.0.1 (2) and 1 more."));
    advance(Duration::from_secs(15)).await;
    assert_eq!(throttle(1).await, None);
}
