//! Bad credentials get a status and the reason. Nothing is shown or stored.

use anyhow::{Result, ensure};

use super::changes::stored_group;
use super::{NO_BLOCK, Node, Request, Walk, path_of};
use crate::isolation::routes::{Changes, Check};
use crate::isolation::store_api;
use crate::isolation::tenant::{Headers, bearer, contains};

/// A tenant that is not in the tenants file.
const UNLISTED: &str = "nobody";

/// Bad credentials, and what they get.
struct Rejection {
    headers: Headers,
    status: u16,
    /// Words of the reason.
    reason: String,
}

impl Walk {
    pub(super) fn check_rejections(&self, node: &Node, route: &str, check: &Check) -> Result<()> {
        let tenant = &self.tenants[0];
        let rejects = |right, request: Request| self.check_rejected(node, right, &request);
        match check {
            Check::NoData | Check::Metrics => Ok(()),
            Check::Operator(method) if route.ends_with("/next_scrape") => self.check_next_scrape(node, method, route),
            Check::Operator(method) => self.check_for_operators(node, &Request::new(method, route)),
            // This route lists the permissions of any caller.
            Check::Reads(reads) if route.ends_with("/status/tenants") => {
                rejects(None, self.request_of(route, &reads[0], tenant.word))
            }
            Check::Reads(reads) => rejects(Some("read"), self.request_of(route, &reads[0], tenant.word)),
            Check::Writes(protocols) => protocols
                .iter()
                .try_for_each(|one| rejects(Some("write"), Request::post(route, one.write(tenant, "refused")))),
            Check::StoredRules(read, changes) => {
                let request = self.request_of(route, read, tenant.word);
                rejects(Some("read"), request.clone())?;
                if *changes == Changes::Groups {
                    let namespace = format!("{}refused", route.split('{').next().unwrap_or_default());
                    rejects(Some("rules"), Request::post(&namespace, stored_group(tenant)))?;
                    rejects(Some("rules"), Request { method: "DELETE", ..request })?;
                }
                Ok(())
            }
            Check::Backup(method, _) => rejects(Some("backup"), Request::new(method, route)),
            Check::BackupOfBlock => rejects(Some("backup"), Request::for_block(route, NO_BLOCK)),
            Check::DeletesSeries | Check::Admin | Check::CancelsQuery => {
                rejects(Some("admin"), Request::new("POST", &format!("{}?match[]=equal", path_of(route, "1"))))
            }
        }
    }

    pub(super) fn check_store_api_rejections(&self) -> Result<()> {
        for call in store_api::calls().iter().filter(|call| !call.shows.is_empty()) {
            for Rejection { headers, .. } in self.rejections(Some("read")) {
                let response = call.send(&self.store_api, &headers)?;
                let text = String::from_utf8_lossy(&response);
                let is_rejected = text.contains("grpc-message: ") && !text.contains("grpc-status: 0");
                ensure!(is_rejected, "{} with {headers:?}: {text}", call.path);
                self.ensure_no_data(call.path, &response)?;
            }
        }
        Ok(())
    }

    /// Rejected deletions are checked when the tenants find their data.
    pub(super) fn check_nothing_rejected_is_stored(&self) -> Result<()> {
        for tenant in &self.tenants {
            for target in ["/api/v1/label/__name__/values", "/api/v1/metadata", "/config/v1/rules"] {
                let body = self.until_shown(self.querier(), tenant, &Request::new("GET", target), &[])?;
                ensure!(!contains(&body, b"refused"), "{} has {}", tenant.name, String::from_utf8_lossy(&body));
            }
        }
        Ok(())
    }

    /// All are about the first tenant. With `right`, one has a token that lacks it.
    fn rejections(&self, right: Option<&str>) -> Vec<Rejection> {
        let [first, second, _] = &self.tenants;
        let naming = |mut headers: Headers, name: &str| {
            headers.push(("X-Scope-OrgID", name.to_owned()));
            headers
        };
        let rejection = |headers, status, reason: &str| Rejection { headers, status, reason: reason.to_owned() };
        let of_second = || vec![bearer(&second.token("all"))];
        let mut all = vec![
            rejection(naming(self.operator.clone(), UNLISTED), 403, UNLISTED),
            rejection(naming(self.operator.clone(), "../a"), 400, "X-Scope-OrgID"),
            rejection(naming(vec![bearer("wrong")], &first.name), 401, "token"),
            rejection(vec![bearer("wrong")], 401, "token"),
            rejection(naming(of_second(), &first.name), 403, "token"),
            rejection(naming(of_second(), "@all"), 403, "token"),
        ];
        if right.is_some() {
            all.push(rejection(naming(Vec::new(), "@all"), 401, ""));
        }
        if right.is_some_and(|right| right != "read") {
            all.push(rejection(naming(self.operator.clone(), "@all"), 400, "only reads"));
        }
        if right == Some("read") {
            all.push(rejection(naming(of_second(), &format!("{}|{}", second.name, first.name)), 403, "token"));
        }
        // With users in the web file, the header is not trusted and requests need credentials.
        if self.has_users() && right.is_some() {
            all.push(rejection(naming(Vec::new(), &first.name), 401, ""));
        }
        all.extend(right.map(|right| rejection(vec![bearer(&first.token(&format!("no-{right}")))], 403, right)));
        all
    }

    fn check_rejected(&self, node: &Node, right: Option<&str>, request: &Request) -> Result<()> {
        // An operator may list and delete the rule groups of an unlisted tenant.
        let accepts_unlisted = request.target.contains("/config/v1/rules") && request.method != "POST";
        for Rejection { headers, status, reason } in self.rejections(right) {
            let response = node.send(&headers, request)?;
            let method = request.method;
            let text = response.excerpt();
            if accepts_unlisted && reason == UNLISTED {
                // The request names a namespace of another tenant, or lists all namespaces.
                let is_empty = response.status == 404 || (response.status == 200 && text.trim() == "{}");
                ensure!(is_empty, "{method} {} of an unlisted tenant: {} {text}", request.target, response.status);
                continue;
            }
            let is_rejected = response.status == status && text.contains(&reason);
            ensure!(is_rejected, "{method} with {headers:?}: not {status} with {reason:?}: {} {text}", response.status);
            self.ensure_no_data(&request.target, &response.body)?;
        }
        Ok(())
    }

    /// A reason may repeat the names of tenants that the request has.
    fn ensure_no_data(&self, what: &str, response: &[u8]) -> Result<()> {
        let text = String::from_utf8_lossy(response).replace("team-amber", "").replace("team-birch", "");
        self.ensure_no_leak(None, what, text.as_bytes())
    }

    /// No tenant sees a response, not even of its own job. An operator sees those of the named tenant.
    fn check_next_scrape(&self, node: &Node, method: &'static str, route: &str) -> Result<()> {
        for tenant in &self.tenants {
            let request = Request::new(method, &format!("{route}?scrapePool=job-{}&labels=%7B%7D", tenant.word));
            if tenant.is_default() {
                self.check_for_operators(node, &request)?;
            } else {
                let mut headers = self.operator.clone();
                ensure!(node.send(&headers, &request)?.status == 400, "the default tenant has {}", request.target);
                headers.push(("X-Scope-OrgID", tenant.name.clone()));
                let response = node.send(&headers, &request)?;
                let text = String::from_utf8_lossy(&response.body);
                ensure!(text.contains(&tenant.fill("scraped VALUE")), "an operator gets {text}");
            }
        }
        Ok(())
    }

    fn check_for_operators(&self, node: &Node, request: &Request) -> Result<()> {
        for tenant in &self.tenants {
            let response = self.send(node, tenant, request)?;
            let is_rejected = response.status == 403 && response.excerpt().contains("operator");
            ensure!(is_rejected, "{} gets {}: {}", tenant.name, response.status, response.excerpt());
        }
        if request.method == "GET" {
            // A role without a configuration responds with 404 for it.
            let response = node.send(&self.operator, request)?;
            ensure!(
                matches!(response.status, 200 | 404),
                "an operator gets {}: {}",
                response.status,
                response.excerpt()
            );
        }
        Ok(())
    }
}
