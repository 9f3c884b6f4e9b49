use cluster::{
    Address, ClusterCommand, ClusterCommandOutcome, ClusterId, Feature, HaPair, Incarnation, NodeId, PairKey, PairName,
    ReplicatedState, Role, Roles, Zone,
};
use ha_pairs::{DedupPlan, FilteredRequest, PairSettings, RequestSurvey, Tracker, Wait};
use model::{DurationMs, Labels, Metadata, PackedLabels, SampleValue, SeriesId, TenantId, TimeRange, TimestampMs};
use storage::{Appender, RejectReason, SampleSource};

/// The memory of each request.
pub(crate) const REQUEST_BYTES: usize = 100_000;

#[derive(Clone, Debug)]
pub(crate) struct Item {
    pub(crate) labels: Labels,
    pub(crate) at: i64,
    pub(crate) value: Value,
}

#[derive(Clone, Debug)]
pub(crate) enum Value {
    Sample(SampleValue),
    Exemplar,
}

/// A float sample of the pair `c`.
pub(crate) fn sample(name: &str, replica: &str, at: i64, value: f64) -> Item {
    let labels =
        Labels::from_pairs([("__name__", name), ("cluster", "c"), ("__replica__", replica)]).expect("valid input");
    Item { labels, at, value: Value::Sample(SampleValue::Float(value)) }
}

#[derive(Clone, Debug)]
pub(crate) struct Request(pub(crate) Vec<Item>);

impl SampleSource for Request {
    fn walk(&self, appender: &mut impl Appender) -> Result<(), String> {
        for Item { labels, at, value } in &self.0 {
            let count = u64::from(matches!(value, Value::Sample(_)));
            let Some(id) = appender.series(labels, count) else { continue };
            match value {
                Value::Sample(SampleValue::Float(value)) => appender.sample(id, *at, *value),
                Value::Sample(histogram) => appender.histogram(id, *at, histogram.clone()),
                Value::Exemplar => appender.exemplar(id, *at, 1.0, &Labels::empty()),
            }
        }
        Ok(())
    }
}

/// What a writer gets.
#[derive(Default)]
pub(crate) struct Written {
    pub(crate) items: Vec<Item>,
    pub(crate) rejections: Vec<String>,
    labels: Labels,
}

impl Written {
    pub(crate) fn from_plan(source: &Request, plan: &DedupPlan) -> Written {
        let mut written = Written::default();
        FilteredRequest { source, plan: Some(plan) }.walk(&mut written).expect("valid input");
        written
    }
}

impl Appender for Written {
    fn begin_unit(&mut self, _: usize) {}

    fn last_written_at(&mut self, _: Option<u64>) {}

    fn series(&mut self, _: &Labels, _: u64) -> Option<SeriesId> {
        unreachable!("the filter passes packed labels")
    }

    fn packed_series(
        &mut self,
        write_packed: impl FnOnce(&mut Vec<u8>),
        _: impl FnOnce(&[u8]) -> Result<(), String>,
        _: u64,
    ) -> Option<SeriesId> {
        let mut packed = Vec::new();
        write_packed(&mut packed);
        self.labels = PackedLabels::check(&packed)?.to_labels();
        Some(SeriesId(0))
    }

    fn known_series(&mut self, _: SeriesId, _: impl FnOnce() -> Option<Labels>, _: u64) -> Option<SeriesId> {
        unreachable!("the filter passes packed labels")
    }

    fn remembered_series(&mut self, _: SeriesId, _: impl FnOnce() -> Option<Labels>, _: u64) -> Option<SeriesId> {
        unreachable!("the filter passes packed labels")
    }

    fn sample(&mut self, id: SeriesId, at: i64, value: f64) {
        self.histogram(id, at, SampleValue::Float(value));
    }

    fn histogram(&mut self, _: SeriesId, at: i64, value: SampleValue) {
        self.items.push(Item { labels: self.labels.clone(), at, value: Value::Sample(value) });
    }

    fn exemplar(&mut self, _: SeriesId, at: i64, _: f64, _: &Labels) {
        self.items.push(Item { labels: self.labels.clone(), at, value: Value::Exemplar });
    }

    fn metadata(&mut self, _: &str, _: &Metadata) {}

    fn reject(&mut self, _: RejectReason, _: u64, example: impl FnOnce() -> String) {
        self.rejections.push(example());
    }
}

pub(crate) fn admit(tracker: &mut Tracker<Request>, request: &Request, now: i64) -> Result<DedupPlan, Wait> {
    admit_by(&["cluster"], tracker, request, now)
}

pub(crate) fn admit_by(
    cluster_labels: &[&str],
    tracker: &mut Tracker<Request>,
    request: &Request,
    now: i64,
) -> Result<DedupPlan, Wait> {
    let settings = PairSettings {
        cluster_labels: &Vec::from_iter(cluster_labels.iter().map(|label| (*label).to_owned())),
        replica_label: "__replica__",
        site_labels: &["cluster".to_owned()],
        timeout: DurationMs::secs(30),
    };
    let now = TimestampMs(now);
    let accepted = TimeRange::new(now - DurationMs::hours(3), now + DurationMs::mins(10));
    let survey = RequestSurvey::collect(request, settings, accepted, now).expect("a valid request");
    tracker.admit(&TenantId::anonymous(), &survey, REQUEST_BYTES, || request.clone())
}

pub(crate) fn node(number: usize) -> NodeId {
    NodeId::new(&format!("d{number}")).expect("a name")
}

pub(crate) fn apply(state: &mut ReplicatedState, command: &ClusterCommand) {
    let outcome = state.apply(state.applied() + 1, command);
    assert!(!matches!(outcome, ClusterCommandOutcome::Rejected(_)), "{command}: {outcome:?}");
}

/// A cluster with pairs and so many distributors.
pub(crate) fn cluster_of(distributors: usize) -> ReplicatedState {
    let mut state = ReplicatedState::default();
    let cluster = ClusterId(1);
    let create =
        ClusterCommand::CreateCluster { cluster, partition_count: 1, replication_factor: 1, bootstrap_ingesters: 1 };
    apply(&mut state, &create);
    for number in 0..distributors {
        let zone = Zone::new("z").expect("a zone");
        let address = Address::new("h:1").expect("an address");
        let roles = Roles::one([Role::Distributor, Role::Querier][number % 2]);
        apply(
            &mut state,
            &ClusterCommand::Join { node: node(number), roles, zone, address, incarnation: Incarnation(1) },
        );
    }
    let seen = state.map().version();
    apply(&mut state, &ClusterCommand::EnableFeature { feature: Feature::HaPairs, seen });
    state
}

pub(crate) fn name(text: &str) -> PairName {
    PairName::new(text).expect("a name")
}

pub(crate) fn pair(state: &ReplicatedState) -> Option<&HaPair> {
    state.map().pairs().get(&PairKey { tenant: TenantId::anonymous(), cluster: name("c") })
}
