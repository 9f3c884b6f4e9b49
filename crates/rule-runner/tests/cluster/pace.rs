//! A group makes up what it has missed only if it gains on the present.

use super::*;

/// Starts a ruler again after 300 seconds. Its group has an interval of 2 seconds, and takes `query_time`.
async fn restart(query_time: Duration) -> (Arc<SimulatedCluster>, Ruler) {
    let text = "groups: [{name: g, interval: 2s, rules: [{record: r, expr: 'vector(1)'}]}]";
    let simulated = SimulatedCluster::with(1, SERIES, load("r.yml", text, &LoadOptions::default()).unwrap().groups);
    *simulated.query_time.lock().unwrap() = query_time;
    let ruler = start(&simulated, "a");
    sleep(Duration::from_secs(20)).await;
    drop(ruler);
    sleep(Duration::from_secs(300)).await;
    let ruler = start(&simulated, "a");
    (simulated, ruler)
}

/// The seconds for which the group was evaluated.
fn evaluated(simulated: &SimulatedCluster) -> Vec<u64> {
    let second = |sample: &String| sample.split_whitespace().next().unwrap().parse().unwrap();
    simulated.written.lock().unwrap().iter().map(second).collect()
}

fn problems(ruler: &Ruler) -> String {
    ruler.process.health.own(START).into_iter().map(|listed| listed.problem.description).collect()
}

#[tokio::test(start_paused = true)]
async fn a_group_that_takes_longer_than_its_interval_skips_to_the_present() {
    let (simulated, ruler) = restart(Duration::from_secs(3)).await;
    for _ in 0..10 {
        sleep(Duration::from_secs(20)).await;
        let age = simulated.began.elapsed().as_secs() - evaluated(&simulated).last().unwrap();
        assert!(age <= 9, "the newest result is {age} s old");
    }
    assert!(problems(&ruler).ends_with("s behind. It takes longer than its interval of 2s, and skips evaluations."));
    *simulated.query_time.lock().unwrap() = Duration::ZERO;
    sleep(Duration::from_secs(20)).await;
    assert_eq!(problems(&ruler), "");
}

#[tokio::test(start_paused = true)]
async fn a_group_that_gains_on_the_present_skips_nothing_and_shows_its_lag() {
    let (simulated, ruler) = restart(Duration::from_secs(1)).await;
    sleep(Duration::from_secs(30)).await;
    assert!(problems(&ruler).starts_with("The results of rule group g are 4m"), "{}", problems(&ruler));
    sleep(Duration::from_secs(500)).await;
    let evaluated = evaluated(&simulated);
    assert!(evaluated.len() > 420 && evaluated.windows(2).all(|pair| pair[1] - pair[0] == 2), "{evaluated:?}");
    assert_eq!(problems(&ruler), "");
}

#[tokio::test(start_paused = true)]
async fn the_next_owner_of_a_slow_group_evaluates_the_times_that_the_first_would_have() {
    let times = async |failure_after: Option<u64>| {
        let text = "groups: [{name: g, interval: 2s, rules: [{record: r, expr: 'vector(1)'}]}]";
        let simulated = SimulatedCluster::with(1, SERIES, load("r.yml", text, &LoadOptions::default()).unwrap().groups);
        *simulated.query_time.lock().unwrap() = Duration::from_secs(5);
        let mut _ruler = start(&simulated, "a");
        if let Some(seconds) = failure_after {
            sleep(Duration::from_secs(seconds)).await;
            drop(_ruler);
            silence(&simulated, "a", LEASE + Duration::from_secs(1)).await;
            _ruler = start(&simulated, "b");
        }
        sleep(Duration::from_secs(200)).await;
        evaluated(&simulated)[..20].to_vec()
    };
    let undisturbed = times(None).await;
    // Before and after the group begins to skip.
    for seconds in [14, 45] {
        assert_eq!(times(Some(seconds)).await, undisturbed, "after {seconds} s");
    }
}

/// Cuts the owner of a group off from the leader. Returns the start and the labels of each alert that was sent.
async fn alerts_without_leader(rulers: &[&str]) -> BTreeSet<(u64, String)> {
    let alert = r#"{alert: A, expr: 'count_values("period", floor(vector(time()) / 10))', for: 2s}"#;
    let text = format!("groups: [{{name: g, interval: 2s, rules: [{alert}]}}]");
    let simulated = SimulatedCluster::with(1, SERIES, load("r.yml", &text, &LoadOptions::default()).unwrap().groups);
    let _rulers = Vec::from_iter(rulers.iter().map(|name| start(&simulated, name)));
    sleep(Duration::from_secs(25)).await;
    let owner = simulated.rule_groups.borrow().groups().next().unwrap().1.owner.to_string();
    *simulated.without_leader.lock().unwrap() = Some(owner.clone());
    silence(&simulated, &owner, Duration::from_secs(120)).await;
    let start_and_labels = |note: &String| {
        let (start, rest) = note.trim_start().split_once(' ').unwrap();
        (start.parse().unwrap(), rest.split_once(" ends ").unwrap().0.to_owned())
    };
    simulated.sent.lock().unwrap().iter().map(start_and_labels).collect()
}

#[tokio::test(start_paused = true)]
async fn an_owner_that_is_slow_since_it_lost_the_leader_gives_no_alert_a_second_start() {
    let sent = alerts_without_leader(&["a", "b"]).await;
    let alerts = BTreeSet::from_iter(sent.iter().map(|(_, labels)| labels));
    assert!(alerts.len() >= 14 && sent.len() == alerts.len(), "{sent:#?}");
}

#[tokio::test(start_paused = true)]
async fn an_owner_that_counts_as_down_goes_on_if_no_other_ruler_has_its_group() {
    let sent = alerts_without_leader(&["a"]).await;
    assert!(sent.last().unwrap().0 > 100, "{sent:#?}");
}

/// The ended term has an old time of evaluation. An all-in-one node would take that for an outage, and hold all alerts.
#[tokio::test(start_paused = true)]
async fn an_owner_that_is_up_again_before_its_raft_log_shows_its_failure_resumes_no_ended_term() {
    let text = "groups: [{name: g, interval: 2s, rules: [{record: r, expr: 'vector(1)'}]}]";
    let simulated = SimulatedCluster::with(1, SERIES, load("r.yml", text, &LoadOptions::default()).unwrap().groups);
    let _rulers = RULERS.map(|name| start(&simulated, name));
    sleep(Duration::from_secs(25)).await;
    let owner = simulated.rule_groups.borrow().groups().next().unwrap().1.owner.to_string();
    let has_evaluated = || simulated.calls.lock().unwrap().iter().any(|(_, by)| *by == owner);
    *simulated.without_leader.lock().unwrap() = Some(owner.clone());
    silence(&simulated, &owner, Duration::from_secs(40)).await;
    simulated.calls.lock().unwrap().clear();

    simulated.set_state(&owner, NodeState::Up);
    sleep(Duration::from_secs(8)).await;
    assert!(!has_evaluated());

    *simulated.without_leader.lock().unwrap() = None;
    // Any command brings the log up to date.
    simulated.set_state(&owner, NodeState::Up);
    sleep(Duration::from_secs(2)).await;
    assert!(has_evaluated());
}

#[tokio::test(start_paused = true)]
async fn waiting_in_vain_for_a_leader_makes_no_group_skip() {
    let alert = r#"{alert: A, expr: 'count_values("at", vector(time()))'}"#;
    let text = format!("groups: [{{name: g, interval: 1s, rules: [{alert}, {{record: r, expr: 'vector(1)'}}]}}]");
    let simulated = SimulatedCluster::with(1, SERIES, load("r.yml", &text, &LoadOptions::default()).unwrap().groups);
    let _ruler = start(&simulated, "a");
    sleep(Duration::from_secs(20)).await;
    *simulated.has_leader.lock().unwrap() = false;
    sleep(Duration::from_secs(60)).await;
    let mut evaluated = evaluated(&simulated);
    evaluated.dedup();
    assert!(evaluated.len() > 70 && evaluated.windows(2).all(|pair| pair[1] - pair[0] == 1), "{evaluated:?}");
}
