//! Connects the routes of a compactor with the queriers that pass them on.

use axum::Router;
use cluster::{Replica, Role};
use compactor_proxy::{EnabledApis, Receiver, Relay, RelayDestination};

use crate::node::RunningNode;

/// Serves the routes of a compactor to queriers, and to users unless the querier of this node does that.
pub(super) fn serve(node: &mut RunningNode, routes: Router) {
    let Some(member) = node.mode.member() else { return node.route(routes) };
    let own = member.own.replica.clone();
    let receiver = Receiver { own, routes: routes.clone(), read_timeout: node.flags.web.read_timeout };
    node.parts.services.add_service(receiver.clone());
    if node.has(Role::Querier) {
        node.parts.compactor_routes = Some(receiver);
    } else {
        node.route(routes);
    }
}

/// For a querier of a cluster. A compactor of the same node must be added first.
pub(super) fn pass_on(node: &mut RunningNode, apis: EnabledApis) {
    let map = node.map.clone();
    let destination = Box::new(move || {
        let map = map.borrow().clone();
        let name = compactor::chores_owner(&map)?;
        let found = map.node(&name)?;
        let replica = Replica { node: name, incarnation: found.incarnation };
        Some(RelayDestination { replica, address: found.address.clone() })
    });
    let relay = Relay { destination, local: node.parts.compactor_routes.take(), dialer: node.member().dialer.clone() };
    node.route(relay.router(apis, node.access.tenants().clone()));
}
