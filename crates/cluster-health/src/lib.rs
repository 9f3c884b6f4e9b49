//! The health of a cluster at a glance: whether writes, queries and alerting work, which nodes are up, and the root
//! causes of its problems. The Cluster page, `narthex admin status` and the demo all show this [`Overview`].
//!
//! It is a pure function of an [`Observation`]. Alerts do not depend on it.

mod advice;
mod causes;
mod observation;
mod output;
mod restart;
mod summary;
mod table;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::NodeId;

pub use advice::AdminFlags;
pub use observation::Observation;
pub use restart::restart_obstacles;

use causes::RootCause;
use observation::Liveness;
use summary::{ClusterService, ServiceAssessment, Tolerance};

pub struct Overview {
    is_confirmed: bool,
    age: Option<Duration>,
    services: [(ClusterService, ServiceAssessment); 3],
    nodes: BTreeMap<NodeId, Liveness>,
    tolerance: Tolerance,
    causes: Vec<RootCause>,
}

impl Overview {
    pub fn new(observation: &Observation<'_>, flags: &AdminFlags) -> Overview {
        Overview {
            is_confirmed: observation.is_confirmed(),
            age: observation.age,
            services: ClusterService::ALL.map(|service| (service, summary::status(observation, service))),
            nodes: observation.nodes(),
            tolerance: summary::tolerance(observation),
            causes: causes::find(observation, flags),
        }
    }
}
