//! Gives the writer of `narthex all` the ingester of the same process, the only member of the only group.

use std::sync::Arc;

use cluster::Replica;
use ingester::Ingester;
use role_api::{Member, Members};

pub(crate) struct LocalMembers(Arc<Ingester>);

impl LocalMembers {
    pub(crate) fn new(ingester: &Arc<Ingester>) -> LocalMembers {
        LocalMembers(ingester.clone())
    }
}

impl Members for LocalMembers {
    fn member(&self, replica: &Replica) -> Option<Arc<dyn Member>> {
        (replica == self.0.replica()).then(|| self.0.clone() as Arc<dyn Member>)
    }
}
