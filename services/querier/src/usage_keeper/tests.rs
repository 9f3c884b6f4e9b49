use model::{Matcher, TenantId};
use usage::{SinceReason, UsageQuery, UsageSource, UsageState};

use super::*;

/// A ruler that returns this response to every call.
struct Fixed(Result<Bytes, RpcError>);

impl UsageNode for Fixed {
    fn exchange(&self, _: Bytes) -> RpcFuture<Bytes> {
        futures::future::ready(self.0.clone()).boxed()
    }
}

struct OneRuler(Arc<dyn UsageNode>);

impl UsageNodes for OneRuler {
    fn usage_nodes(&self, role: Role) -> Vec<(NodeId, Arc<dyn UsageNode>)> {
        Vec::from_iter((role == Role::Ruler).then(|| (NodeId::new("ruler").unwrap(), self.0.clone())))
    }
}

fn querier(ruler: Arc<dyn UsageNode>) -> Arc<UsageKeeper> {
    let keeper = UsageKeeper::open(None, &Memory::new(limits::MemoryPlan::default()));
    keeper.join(NodeId::new("querier").unwrap(), Role::Querier, Arc::new(OneRuler(ruler)));
    keeper
}

/// The state of the metric `x`, and the reason of the date.
fn state(keeper: &UsageKeeper) -> (UsageState, SinceReason) {
    let uses = keeper.table().uses(&TenantId::anonymous(), UsageQuery::default(), clock::now());
    let report = uses.resolve(vec![("x".to_owned(), 1)], &|_| false, &|| false).unwrap();
    (report.metrics[0].state, report.reason)
}

#[tokio::test]
async fn the_uses_of_a_querier_outlive_it_and_the_ruler() {
    let folder = tempfile::tempdir().unwrap();
    let open = || UsageKeeper::open(Some(folder.path()), &Memory::new(limits::MemoryPlan::default()));
    let ruler = open();
    let first = querier(ruler.clone());
    let matchers = [Matcher::equal("__name__", "x")];
    first.table().record_selector(
        &[TenantId::anonymous()],
        &matchers,
        UsageSource::Federation,
        usage::ReadTimes::from_start(clock::now(), clock::now()),
    );
    first.hand_over().await;
    ruler.save().await;

    let second = querier(open());
    assert_eq!(second.refresh().await, [""; 0]);
    assert_eq!(state(&second), (UsageState::Used, SinceReason::RecordingBegan));
}

#[tokio::test]
async fn a_failure_is_a_warning() {
    let cut_off = querier(Arc::new(Fixed(Err(RpcError("refused".to_owned())))));
    assert_eq!(cut_off.refresh().await, ["node ruler did not respond, its latest uses may be missing: refused"]);
}
