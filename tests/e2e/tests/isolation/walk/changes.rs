//! Writes, deletions and cancellations change only the tenant that sends them.

use anyhow::{Context, Result, ensure};
use e2e::cluster::PATIENCE;
use e2e::wait;

use super::{Node, Request, Walk, path_of};
use crate::isolation::messages::{self, Body, Protocol};
use crate::isolation::routes::{Changes, Check};
use crate::isolation::tenant::{Tenant, contains};
use crate::object_store::HOUR_MS;

const STORED_GROUP: &str =
    "name: stored\ninterval: 1s\nrules: [{alert: Stored, expr: sum(equal), annotations: {text: stored for WORD}}]\n";
/// Takes minutes unless it is cancelled.
const SLOW_QUERY: &str = "/api/v1/query_range?start=1e9&end=1.00001e9&step=1\
    &query=quantile_over_time(0.5,vector(time())[2d:1s])%20unless%20slow_WORD";

impl Walk {
    pub(super) fn write_data(&self, tenant: &Tenant) -> Result<()> {
        // Two ranges, too far apart to be merged.
        let old_ms = [self.old_ms - 60 * HOUR_MS, self.old_ms];
        let recent = messages::series(tenant, "", &[self.now_ms]);
        for body in [recent, messages::series(tenant, "old_", &old_ms), messages::ha_pair_sample(tenant)] {
            self.until_shown(self.querier(), tenant, &Request::post("/api/v1/write", body), &[])?;
        }
        let namespace = tenant.fill("/config/v1/rules/space-WORD");
        self.until_shown(self.querier(), tenant, &Request::post(&namespace, stored_group(tenant)), &[]).map(drop)
    }

    pub(super) fn check_changes(&self, node: &Node, route: &str, check: &Check) -> Result<()> {
        match check {
            Check::Writes(protocols) => protocols.iter().try_for_each(|one| self.check_write(node, route, *one)),
            Check::StoredRules(read, Changes::Groups) => self.check_rule_changes(node, route, read.parameters),
            Check::DeletesSeries => self.check_deletion(node, route),
            Check::CancelsQuery => self.check_cancellation(node, route),
            Check::Admin => {
                let request = Request::new("POST", route);
                self.tenants.iter().try_for_each(|tenant| self.send(node, tenant, &request).map(drop))
            }
            Check::Metrics | Check::Backup(..) | Check::BackupOfBlock => Ok(()),
            Check::NoData | Check::Operator(_) | Check::Reads(_) | Check::StoredRules(_, Changes::Nothing) => Ok(()),
        }
    }

    /// All tenants write an equal series. Each then has its own sample, exemplar and metadata.
    fn check_write(&self, node: &Node, route: &str, protocol: Protocol) -> Result<()> {
        let route = &path_of(route, "job/j");
        let metric = format!("{protocol:?}_{}{route}", node.name).replace(['-', '/'], "_").to_lowercase();
        for tenant in &self.tenants {
            self.until_shown(node, tenant, &Request::post(route, protocol.write(tenant, &metric)), &[])?;
        }
        for tenant in &self.tenants {
            for (target, shows) in [
                ("query?query", "\"VALUE\""),
                ("query_exemplars?query", "trace-WORD"),
                ("metadata?metric", "Written by WORD"),
            ] {
                let request = Request::new("GET", &format!("/api/v1/{target}={metric}"));
                self.until_shown(self.querier(), tenant, &request, &[shows])?;
            }
        }
        Ok(())
    }

    /// All tenants store an equal group, and the first deletes its own. Nobody can delete one of another tenant.
    fn check_rule_changes(&self, node: &Node, route: &str, parameters: &str) -> Result<()> {
        let namespace = format!("{}equal", &route[..route.find('{').context("no parameter")?]);
        let equal = path_of(route, &parameters.replace("space-WORD", "equal"));
        for tenant in &self.tenants {
            self.until_shown(node, tenant, &Request::post(&namespace, stored_group(tenant)), &[])?;
            let delete = |word: &str| Request::new("DELETE", &path_of(route, parameters).replace("WORD", word));
            self.check_as_if_missing(node, tenant, delete)?;
        }
        let [first, others @ ..] = &self.tenants;
        self.until_shown(node, first, &Request::new("DELETE", &equal), &[])?;
        let read = Request::new("GET", &equal);
        wait::until("the group is deleted", PATIENCE, || {
            Ok(first.secret_in(&self.send(node, first, &read)?.body).is_none().then_some(()))
        })?;
        others.iter().try_for_each(|other| self.until_shown(node, other, &read, &["stored for WORD"]).map(drop))
    }

    /// One tenant deletes a series that all have: by one route a named tenant, by Mimir's the default tenant.
    fn check_deletion(&self, node: &Node, route: &str) -> Result<()> {
        let [first, second, default] = &self.tenants;
        let deleter = if route.starts_with("/prometheus") { default } else { first };
        self.until_shown(node, deleter, &Request::new("POST", &format!("{route}?match[]=doomed")), &[])?;
        let read = Request::new("GET", "/api/v1/query?query=doomed");
        self.until_shown(node, deleter, &read, &["\"result\":[]"])?;
        let mut others = [second, default].into_iter().filter(|other| other.name != deleter.name);
        others.try_for_each(|other| self.until_shown(node, other, &read, &["VALUE"]).map(drop))
    }

    /// While a query of a tenant runs, the others neither see it nor can they cancel it.
    fn check_cancellation(&self, node: &Node, route: &str) -> Result<()> {
        for owner in &self.tenants {
            let address = node.address.clone();
            let headers = owner.headers();
            let slow = Request::new("GET", &owner.fill(SLOW_QUERY));
            let querier = Node { name: String::new(), address, routes: Vec::new() };
            let running = std::thread::spawn(move || querier.send(&headers, &slow));
            let id = wait::until("the query runs", PATIENCE, || {
                ensure!(!running.is_finished(), "the slow query has ended");
                Ok(self.data(owner, "/api/v1/status/queries")?["running"][0]["id"].as_str().map(str::to_owned))
            })?;
            let cancel = Request::new("POST", &path_of(route, &id));
            for other in self.tenants.iter().filter(|other| other.name != owner.name) {
                let listed = self.data(other, "/api/v1/status/queries")?;
                ensure!(listed["running"][0].is_null(), "{} sees {listed}", other.name);
                let status = self.send(node, other, &cancel)?.status;
                ensure!(status == 404, "{} cancels a query of {}: {status}", other.name, owner.name);
            }
            self.send(node, owner, &cancel)?.success("cancel the own query")?;
            let response = running.join().expect("the client does not panic")?;
            ensure!(contains(&response.body, b"cancel"), "{}", response.excerpt());
        }
        Ok(())
    }
}

pub(super) fn stored_group(tenant: &Tenant) -> Body {
    Body { content_type: "application/yaml", bytes: tenant.fill(STORED_GROUP).into_bytes() }
}
