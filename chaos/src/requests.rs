//! The requests of one connection of the ledger.

use anyhow::Result;
use rig::write::{self, ReusableRequest, Slot};

use crate::plan::{Plan, SeriesKey};

#[derive(Debug)]
pub struct Requests {
    request: ReusableRequest,
    series: Vec<(SeriesKey, Slot)>,
}

impl Requests {
    /// Encodes the labels of a connection's series and leaves room for the samples.
    pub fn new(plan: &Plan, connection: u64) -> Requests {
        let samples = usize::try_from(plan.samples).expect("the plan is checked");
        let mut request = ReusableRequest::default();
        let push = |key| (key, request.push_series(&write::encode_labels(&plan.labels(key)), samples));
        let series = plan.series_of(connection).map(push).collect();
        Requests { request, series }
    }

    /// The body of a request, compressed.
    pub fn compressed(&mut self, plan: &Plan, request: u64) -> Result<Vec<u8>> {
        for &(key, slot) in &self.series {
            for (index, number) in plan.numbers_of(request).enumerate() {
                self.request.set_sample(slot, index, plan.time_of(key, number), plan.value_of(key, number));
            }
        }
        write::compress(self.request.message())
    }
}

#[cfg(test)]
mod tests {
    use rig::write::Series;

    use super::*;
    use crate::plan::tests::plan;

    #[test]
    fn a_patched_request_is_what_the_plan_says() {
        let plan = plan();
        let mut requests = Requests::new(&plan, 1);
        for request in [0, 7] {
            let series = |key| {
                let samples = plan.numbers_of(request).map(|n| (plan.time_of(key, n), plan.value_of(key, n)));
                Series { labels: plan.labels(key), samples: samples.collect(), histograms: Vec::new() }
            };
            let expected: Vec<Series> = plan.series_of(1).map(series).collect();
            let body = requests.compressed(&plan, request).unwrap();
            assert_eq!(write::decode(&body).unwrap(), expected);
            assert_eq!(write::body(&expected), body);
        }
    }
}
